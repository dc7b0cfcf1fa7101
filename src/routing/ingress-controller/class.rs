//! Creates orc's IngressClass and GatewayClass, and decides which Ingresses orc serves.

use orc_base::{Error, Result};
use orc_ingress::Config;
use orc_kube::kinds::{INGRESS, INGRESS_CLASS};
use orc_kube::{ListOptions, Object, ObjectKind, Objects, Reason, Scope, WriteOptions};
use orc_swarm::keys::INGRESS_CLASS as NAME;

use crate::view::View;

/// The controller's name in both kinds of class.
pub(super) const CONTROLLER: &str = "orc.dev/ingress";
pub(super) const MANAGER: &str = "ingress-controller";
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

/// Creates the IngressClass if it is missing. It becomes the default unless the cluster already has another
/// class or any Ingress. Returns true if it was created in a cluster without Ingresses.
pub(super) async fn ensure_ingress_class(objects: &dyn Objects) -> Result<bool> {
    let all = ListOptions::default();
    let classes = objects.list(&Scope::all(&INGRESS_CLASS), &all).await?.items;
    if classes.iter().any(|class| class.name() == NAME) {
        return Ok(false);
    }
    let mut class = Object::new(&INGRESS_CLASS.api_version(), INGRESS_CLASS.kind, "", NAME);
    class.set(&["spec", "controller"], CONTROLLER);
    let has_no_ingresses = objects
        .list(&Scope::all(&INGRESS), &all)
        .await?
        .items
        .is_empty();
    if classes.is_empty() && has_no_ingresses {
        class.set(&["metadata", "annotations", IS_DEFAULT], "true");
    }
    create(objects, &INGRESS_CLASS, class)
        .await
        .map(|()| has_no_ingresses)
}

pub(super) async fn ensure_gateway_class(
    objects: &dyn Objects,
    kind: &'static ObjectKind,
) -> Result<()> {
    let mut class = Object::new(&kind.api_version(), kind.kind, "", NAME);
    class.set(&["spec", "controllerName"], CONTROLLER);
    create(objects, kind, class).await
}

async fn create(objects: &dyn Objects, kind: &'static ObjectKind, class: Object) -> Result<()> {
    match objects
        .create(&Scope::all(kind), class, &WriteOptions::by(MANAGER))
        .await
    {
        Err(status) if status.reason() != Reason::AlreadyExists => Err(status.into()),
        _ => Ok(()),
    }
}

pub(super) fn class_name(ingress: &Object) -> Option<&str> {
    ingress
        .annotation("kubernetes.io/ingress.class")
        .or(ingress.get(&["spec", "ingressClassName"]).as_str())
}

fn managed_class<'v>(view: &'v View, ingress: &Object) -> Option<&'v Object> {
    let mut own = view
        .all(INGRESS_CLASS.kind)
        .filter(|class| class.text(&["spec", "controller"]) == CONTROLLER);
    own.find(|class| {
        class_name(ingress).map_or(class.annotation(IS_DEFAULT) == Some("true"), |name| {
            name == class.name()
        })
    })
}

/// Whether orc serves an Ingress.
pub(super) fn is_served(view: &View, ingress: &Object) -> bool {
    managed_class(view, ingress).is_some()
}

/// Whether an Ingress names a class that does not exist. An Ingress that another controller serves by the
/// legacy annotation needs no class.
pub(super) fn is_orphan(view: &View, ingress: &Object) -> bool {
    let is_taken = ingress.at(&["spec", "ingressClassName"]).is_none()
        && !ingress
            .list(&["status", "loadBalancer", "ingress"])
            .is_empty();
    !is_taken
        && class_name(ingress).is_some_and(|name| {
            !name.is_empty() && view.get(INGRESS_CLASS.kind, "", name).is_none()
        })
}

/// Fails if the class is missing, or has parameters, which may restrict access.
pub(super) fn check(view: &View, ingress: &Object) -> Result<()> {
    match managed_class(view, ingress) {
        Some(class) if class.at(&["spec", "parameters"]).is_none() => Ok(()),
        Some(class) => Err(Error::invalid(format!(
            "the `parameters` of IngressClass {} are not supported",
            class.name()
        ))),
        None => Err(Error::not_found(format!(
            "the IngressClass {} does not exist: for orc to serve it, create it with `spec.controller: {CONTROLLER}`",
            class_name(ingress).unwrap_or_default()
        ))),
    }
}

/// The settings in the annotation of the IngressClass.
pub(super) fn config(view: &View) -> Result<Config> {
    view.get(INGRESS_CLASS.kind, "", NAME)
        .map_or_else(|| Ok(Config::default()), parse_config)
}

pub(super) fn parse_config(class: &Object) -> Result<Config> {
    let Some(text) = class.annotation(CONTROLLER) else {
        return Ok(Config::default());
    };
    let value = orc_kube::json::from_yaml(text).map_err(Error::invalid);
    value
        .and_then(|value| Config::parse(&value))
        .and_then(|config| {
            if config.share_hosts.is_empty() {
                Ok(config)
            } else {
                Err(Error::invalid(
                    "share-hosts belongs in the configuration of a node's daemon",
                ))
            }
        })
        .map_err(|error| error.within(format!("annotation {CONTROLLER} of IngressClass {NAME}")))
}
