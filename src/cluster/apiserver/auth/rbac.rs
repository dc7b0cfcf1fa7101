//! Role-based access control: the rules that bindings grant to a user.

use orc_kube::kinds::{CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE, ROLE_BINDING};
use orc_kube::user::User;
use orc_kube::{ListOptions, Object, Objects, Reason, Result, Scope, Target};

use crate::auth::decision::Attributes;
use crate::auth::default_roles::OWN_NAMESPACE;
use crate::auth::policy_rule::Rule;

/// Reads roles and bindings.
#[derive(Clone, Copy)]
pub(crate) struct Policy<'o> {
    objects: &'o dyn Objects,
    version: &'static str,
}

impl<'o> Policy<'o> {
    /// Reads this manager's replica of the store, which may lag by a heartbeat.
    pub(crate) fn local(objects: &'o dyn Objects) -> Self {
        Self {
            objects,
            version: "0",
        }
    }

    /// Reads with every acknowledged write visible.
    pub(crate) fn latest(objects: &'o dyn Objects) -> Self {
        Self {
            objects,
            version: "",
        }
    }

    /// The rules that apply to `user` in `namespace`, or cluster-wide if it is empty.
    pub(crate) async fn rules(self, user: &User, namespace: &str) -> Result<Vec<Rule>> {
        let options = ListOptions {
            version: self.version.to_owned(),
            ..ListOptions::default()
        };
        let mut bindings = self
            .objects
            .list(&Scope::all(&CLUSTER_ROLE_BINDING), &options)
            .await?
            .items;
        let is_own_namespace = user.service_account_namespace() == Some(namespace);
        bindings.retain(|binding| {
            is_own_namespace || binding.annotation(OWN_NAMESPACE) != Some("true")
        });
        if !namespace.is_empty() {
            let scope = Scope::namespaced(&ROLE_BINDING, namespace);
            bindings.extend(self.objects.list(&scope, &options).await?.items);
        }
        let mut rules = Vec::new();
        for binding in bindings.iter().filter(|binding| has_subject(binding, user)) {
            rules.extend(
                self.role_of(binding)
                    .await?
                    .iter()
                    .flat_map(Rule::from_role),
            );
        }
        Ok(rules)
    }

    pub(crate) async fn allows(self, user: &User, attributes: &Attributes) -> Result<bool> {
        // A Namespace object is authorized within its own namespace.
        let is_namespace = attributes.group.is_empty()
            && attributes.resource == "namespaces"
            && attributes.namespace.is_empty();
        let namespace = if is_namespace {
            &attributes.name
        } else {
            &attributes.namespace
        };
        let rules = self.rules(user, namespace).await?;
        Ok(rules.iter().any(|rule| rule.allows(attributes)))
    }

    pub(crate) async fn role_of(self, binding: &Object) -> Result<Option<Object>> {
        let name = binding.text(&["roleRef", "name"]);
        let target = match binding.text(&["roleRef", "kind"]) {
            "Role" => Target::new(&ROLE, binding.namespace(), name),
            _ => Target::new(&CLUSTER_ROLE, "", name),
        };
        self.get(&target).await
    }

    async fn get(self, target: &Target) -> Result<Option<Object>> {
        match self.objects.get(target, self.version).await {
            Err(status) if status.reason() == Reason::NotFound => Ok(None),
            found => found.map(Some),
        }
    }
}

fn has_subject(binding: &Object, user: &User) -> bool {
    binding.list(&["subjects"]).iter().any(|subject| {
        let text = |field: &str| subject[field].as_str().filter(|text| !text.is_empty());
        let name = text("name").unwrap_or_default();
        match text("kind") {
            Some("User") => user.name == name,
            Some("Group") => user.is_in_group(name),
            _ => {
                User::split_service_account(&user.name)
                    == Some((text("namespace").unwrap_or(binding.namespace()), name))
            }
        }
    })
}
