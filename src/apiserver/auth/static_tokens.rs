//! Bearer tokens from a CSV file: `token,user,uid,"group1,group2"`.

use std::collections::HashMap;
use std::str::FromStr;

use orc_base::{Error, Result};
use orc_kube::user::User;
use ring::digest::{SHA256, digest};

/// Users by the hash of their token, so that the time of a lookup says nothing about a token.
#[derive(Default)]
pub(crate) struct StaticTokens(HashMap<Vec<u8>, User>);

fn hash(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

impl StaticTokens {
    pub(crate) fn user(&self, token: &str) -> Option<User> {
        self.0.get(&hash(token)).cloned()
    }
}

impl FromStr for StaticTokens {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut users = HashMap::new();
        for (index, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim().is_empty())
        {
            let mut fields = line
                .split(',')
                .map(|field| field.trim().trim_matches('"').to_owned());
            let required =
                [fields.next(), fields.next()].map(|field| field.filter(|field| !field.is_empty()));
            let ([Some(token), Some(name)], Some(uid)) = (required, fields.next()) else {
                return Err(Error::invalid(format!(
                    "line {}: expected TOKEN,USER,UID and optionally \"GROUP,GROUP\"",
                    index + 1
                )));
            };
            let groups: Vec<String> = fields.filter(|group| !group.is_empty()).collect();
            users.insert(
                hash(&token),
                User {
                    uid,
                    ..User::new(&name, &groups)
                },
            );
        }
        Ok(Self(users))
    }
}
