//! Gives a restored or cloned project the guards of its original's namespace, before anything runs in it.

use std::collections::BTreeMap;

use orc_base::{Context, Error, Result};
use orc_compose::job::request::{Change, RestoreStep};
use orc_compose::record::Location;
use orc_kube::kinds::{self, NAMESPACE};
use orc_kube::{Object, Reason, Scope, Target, WriteOptions};
use orc_swarm::keys::ALLOWED_PORTS;
use orc_terminal::{escape, out};
use serde_json::Value;

use crate::backup::objects::{find, violates_pod_security};
use crate::context::ProjectContext;

const POD_SECURITY: &str = "pod-security.kubernetes.io/";

/// The objects for the namespace `name`. Empty if the original had no guard. Grants are left out: they may be revoked.
fn convert(stored: &[Value], name: &str) -> Result<Vec<Object>> {
    let mut all = Vec::new();
    for old in stored {
        let old = Object::from_value(old.clone())?;
        if old.kind() == NAMESPACE.kind {
            let mut new = Object::new("v1", NAMESPACE.kind, "", name);
            for (key, value) in old
                .labels()
                .into_iter()
                .filter(|(key, _)| key.starts_with(POD_SECURITY))
            {
                new.set(&["metadata", "labels", key], value);
            }
            let ports = old.annotation(ALLOWED_PORTS);
            if let Some(list) = ports {
                let is_default = |range: &&str| {
                    range
                        .split('-')
                        .all(|port| port.trim().parse().is_ok_and(|port: u16| port >= 1024))
                };
                new.set(
                    &["metadata", "annotations", ALLOWED_PORTS],
                    Vec::from_iter(list.split(',').filter(is_default)).join(","),
                );
            }
            all.extend(
                (stored.len() > 1 || ports.is_some() || !new.labels().is_empty()).then_some(new),
            );
        } else {
            let mut new = Object::new(old.text(&["apiVersion"]), old.kind(), name, old.name());
            new.set(&["spec"], old.get(&["spec"]).clone());
            all.push(new);
        }
    }
    Ok(all)
}

/// For a restore, a namespace that exists stays as it is. A clone's gets what it lacks. If it `is_needed`, it is
/// also created without guards.
pub(super) async fn apply(
    context: &ProjectContext<'_>,
    stored: &[Value],
    is_clone: bool,
    is_needed: bool,
) -> Result<()> {
    let name = orc_swarm::names::label(&context.project.name);
    let mut guards = convert(stored, &name)?;
    if guards.is_empty() && is_needed {
        guards.push(Object::new("v1", NAMESPACE.kind, "", &name));
    }
    if guards.is_empty() {
        return Ok(());
    }
    if context.location == Location::Host {
        out::warning(
            "the Pod Security level, network policies and quotas of the original's namespace do not apply on a single host",
        );
        return Ok(());
    }
    let api = context.connection.objects().await?;
    for guard in guards {
        let title = escape::line(&format!("{} {}", guard.kind(), guard.name())).to_string();
        let kind = kinds::by_kind(guard.text(&["apiVersion"]), guard.kind())
            .ok_or_else(|| Error::unsupported(format!("unknown object {title}")))?;
        let scope = if kind.namespaced {
            Scope::namespaced(kind, &name)
        } else {
            Scope::all(kind)
        };
        let target = Target::for_object(kind, &guard);
        match api
            .create(&scope, guard.clone(), &WriteOptions::by("orc"))
            .await
        {
            Ok(_) => out::note(&format!("Created {title} with the original's restrictions")),
            Err(status) if status.reason() != Reason::AlreadyExists => {
                return Err(Error::from(status)).context(|| format!("create {title}"));
            }

            Err(_) => {
                let existing = api.get(&target, "").await?;
                if guard
                    .labels()
                    .into_iter()
                    .any(|(key, value)| existing.label(key) != Some(value))
                {
                    out::warning(&format!(
                        "{title} has another Pod Security level than the original's"
                    ));
                }
                if !is_clone {
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Fails if the namespace's level would keep an administrator's services from getting tasks.
pub(super) async fn check_pod_security(
    context: &ProjectContext<'_>,
    images: &BTreeMap<String, String>,
) -> Result<()> {
    if context.location == Location::Host {
        return Ok(());
    }
    let target = Target::new(
        &NAMESPACE,
        "",
        &orc_swarm::names::label(&context.project.name),
    );
    let namespace = async { find(&*context.connection.objects().await?, &target).await }.await;
    if namespace
        .ok()
        .flatten()
        .is_none_or(|found| found.label(&format!("{POD_SECURITY}enforce")).is_none())
    {
        return Ok(());
    }
    // Its files are not in place yet.
    let mut project = context.project.clone();
    for (name, service) in &mut project.services {
        service.image = images.get(name).cloned().or(service.image.take());
    }
    match context
        .with_project(&project)
        .submit(Change::Restore(RestoreStep::Admit { is_bare: true }))
        .await
    {
        Err(error) if violates_pod_security(&error.to_string()) => Err(error),
        Err(error) => {
            out::warning(&format!("the Pod Security level was not checked: {error}"));
            Ok(())
        }
        Ok(_) => Ok(()),
    }
}
