//! Warns about a role binding for `USER` if that user's files have the subject `USER#ID`.

use std::collections::BTreeSet;

use async_trait::async_trait;
use orc_kube::kinds::{CLUSTER_ROLE_BINDING, ROLE_BINDING};
use orc_kube::user::User;
use orc_kube::{Object, Result, credentials};

use crate::local::admission::request::{Plugin, Request};

pub(super) struct PlainSubjects;

#[async_trait]
impl Plugin for PlainSubjects {
    fn handles(&self, request: &Request<'_>) -> bool {
        request.user.is_some() && [&ROLE_BINDING, &CLUSTER_ROLE_BINDING].contains(&request.kind)
    }

    async fn validate(&self, request: &Request<'_>, object: &Object) -> Result<()> {
        let old = request.old.map(plain_users).unwrap_or_default();
        let mut added = &plain_users(object) - &old;
        if added.is_empty() {
            return Ok(());
        }
        let mut files = credentials::issued(request.objects)
            .await
            .unwrap_or_default();
        files.sort_by_key(|file| file.expires);
        for file in files.iter().rev() {
            if added.remove(&file.user) {
                request.warn(format!(
                    "a binding for {:?} does not apply to files that `orc kube config` issues: bind each file's own user, such as {:?}",
                    file.user,
                    file.subject()
                ));
            }
        }
        Ok(())
    }
}

fn plain_users(binding: &Object) -> BTreeSet<String> {
    let subjects = binding.list(&["subjects"]).iter();
    subjects
        .filter(|subject| subject["kind"] == "User")
        .filter_map(|subject| subject["name"].as_str())
        .filter(|name| User::split_credential(name).is_none())
        .map(str::to_owned)
        .collect()
}
