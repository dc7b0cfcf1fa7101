//! The review APIs (`TokenReview`, `SubjectAccessReview` and their variants) and `TokenRequest` for service
//! accounts. Nothing here is stored.

use std::time::Duration;

use bytes::Bytes;
use orc_base::{Kind, Time};
use serde_json::{Value, json};

use crate::auth::authenticator::{Credential, ISSUED};
use crate::auth::decision::Attributes;
use crate::auth::jwt::{
    Binding, BoundObject, Claims, DEFAULT_LIFETIME, EXTENDED_LIFETIME, ISSUER, MAX_LIFETIME,
    MIN_LIFETIME, POD_LIFETIME, Requester,
};
use crate::auth::rbac::Policy;
use crate::server::authorize;
use crate::server::body;
use crate::server::negotiate::{ResponseFormat, not_acceptable};
use crate::server::resources::{REVIEWS, Review};
use crate::server::response::{self, Reply};
use crate::server::state::{Call, State};
use orc_kube::field::{Causes, Path};
use orc_kube::kinds::{NODE, POD, SECRET, SERVICE_ACCOUNT};
use orc_kube::user::User;
use orc_kube::{Object, ObjectKind, format_time};
use orc_kube::{Objects as _, Target};
use orc_kube::{Reason, Result, Status};

/// The review that the request path names, if any.
pub(super) fn find(call: &Call) -> Option<&'static Review> {
    let resource = &call.resource;
    REVIEWS.iter().find(|review| {
        (review.group, "v1", review.plural)
            == (&resource.group, resource.version.as_str(), &resource.plural)
            && resource.name.is_empty()
            && review.namespaced != resource.namespace.is_empty()
    })
}

pub(super) async fn handle(
    state: &State,
    call: &Call,
    review: &Review,
    body: &Bytes,
) -> Result<Reply> {
    if call.verb != "create" {
        return Err(Status::new(
            Reason::MethodNotAllowed,
            format!("{} can only be created", review.kind),
        ));
    }
    if matches!(call.format, ResponseFormat::Table { .. }) && !call.accepts_json {
        return Err(not_acceptable());
    }
    let mut object = Object::from_value(body::review(&call.content_type, body)?)?;
    object.set(&["apiVersion"], format!("{}/v1", review.group));
    object.set(&["kind"], review.kind);
    object.set_default(&["metadata"], json!({}));
    let status = match review.kind {
        "SelfSubjectReview" => json!({ "userInfo": call.user.to_json() }),
        "TokenReview" => review_token(state, &object).await?,
        "SelfSubjectAccessReview" => review_access(state, &call.user, &object).await?,
        "SelfSubjectRulesReview" => review_rules(state, &call.user, &object).await?,
        "LocalSubjectAccessReview"
            if object.text(&["spec", "resourceAttributes", "namespace"])
                != call.resource.namespace =>
        {
            return Err(Status::bad_request(
                "spec.resourceAttributes.namespace must match the namespace of the request",
            ));
        }
        _ => review_access(state, &review_subject(&object), &object).await?,
    };
    object.set(&["status"], status);
    Ok(response::json(201, &object.into_value()))
}

async fn review_token(state: &State, object: &Object) -> Result<Value> {
    let audiences = strings(object.list(&["spec", "audiences"]));
    let token = object.text(&["spec", "token"]);
    if let (Ok(Some(user)), []) = (state.external_user(token).await, &audiences[..]) {
        return Ok(json!({ "authenticated": true, "user": user.to_json() }));
    }
    match state
        .authenticator()
        .authenticate_token(token, &audiences)
        .await
    {
        Ok((user, claims)) => Ok(json!({
            "authenticated": true,
            "user": user.to_json(),
            "audiences": Vec::from_iter(claims.aud.iter().filter(|own| audiences.contains(own) || audiences.is_empty() && *own == ISSUER)),
        })),
        Err(error) if error.kind() == Kind::Denied => {
            Ok(json!({ "authenticated": false, "user": {}, "error": error.to_string() }))
        }
        Err(error) => Err(error.into()),
    }
}

/// The user of a `SubjectAccessReview`.
fn review_subject(object: &Object) -> User {
    let groups = strings(object.list(&["spec", "groups"]));
    User {
        name: object.text(&["spec", "user"]).to_owned(),
        uid: object.text(&["spec", "uid"]).to_owned(),
        groups,
        ..User::default()
    }
}

async fn review_access(state: &State, user: &User, object: &Object) -> Result<Value> {
    // A kubelet verifies a certificate itself, but cannot know whether it is revoked.
    if let Some(issued) = object.get(&["spec", "extra", ISSUED])[0].as_str() {
        let issued = issued.parse().unwrap_or(Time::EPOCH);
        match orc_kube::credentials::check(state.objects(), &user.name, issued).await {
            Err(error) if error.kind() == Kind::Denied => return Ok(json!({ "allowed": false })),
            result => result?,
        }
    }
    let text = |field: &str| {
        object
            .text(&["spec", "resourceAttributes", field])
            .to_owned()
    };
    let attributes = if object.at(&["spec", "resourceAttributes"]).is_some() {
        Attributes {
            verb: text("verb"),
            group: text("group"),
            resource: text("resource"),
            subresource: text("subresource"),
            namespace: text("namespace"),
            name: text("name"),
            ..Attributes::default()
        }
    } else {
        Attributes {
            verb: object
                .text(&["spec", "nonResourceAttributes", "verb"])
                .to_owned(),
            path: object
                .text(&["spec", "nonResourceAttributes", "path"])
                .to_owned(),
            ..Attributes::default()
        }
    };
    match authorize::check(state.objects(), user, &attributes).await {
        Ok(reason) => Ok(json!({ "allowed": true, "reason": reason })),
        Err(status) if status.reason() == Reason::Forbidden => Ok(json!({ "allowed": false })),
        Err(status) => Err(status),
    }
}

/// Backs `kubectl auth can-i --list`.
async fn review_rules(state: &State, user: &User, object: &Object) -> Result<Value> {
    let paths = json!({ "verbs": ["get"], "nonResourceURLs": ["/api", "/api/*", "/apis", "/apis/*", "/healthz", "/livez", "/openapi", "/openapi/*", "/readyz", "/version"] });
    let self_reviews = json!({
        "verbs": ["create"],
        "apiGroups": ["authentication.k8s.io", "authorization.k8s.io"],
        "resources": ["selfsubjectreviews", "selfsubjectaccessreviews", "selfsubjectrulesreviews"],
    });
    let (mut resources, mut paths) = (vec![self_reviews], vec![paths]);
    let namespace = object.text(&["spec", "namespace"]);
    for rule in Policy::local(state.objects())
        .rules(user, namespace)
        .await?
    {
        let list = if rule.urls.is_empty() {
            &mut resources
        } else {
            &mut paths
        };
        list.push(json!(rule));
    }
    let incomplete = user.is_in_group(orc_kube::pki::identity::NODES_GROUP);
    Ok(json!({ "resourceRules": resources, "nonResourceRules": paths, "incomplete": incomplete }))
}

/// `POST …/serviceaccounts/NAME/token`.
pub(super) async fn token_request(state: &State, call: &Call, body: &Bytes) -> Result<Reply> {
    let mut object = Object::from_value(body::object(&call.content_type, body)?)?;
    let resource = &call.resource;
    let target = Target::new(&SERVICE_ACCOUNT, &resource.namespace, &resource.name);
    let account = state.objects().get(&target, "").await?;
    validate_token_request(&object, &account)?;
    object.set(&["apiVersion"], "authentication.k8s.io/v1");
    object.set(&["kind"], "TokenRequest");
    for field in ["name", "namespace", "uid"] {
        object.set(&["metadata", field], account.text(&["metadata", field]));
    }
    object.set(&["metadata", "creationTimestamp"], format_time(state.now()));
    state
        .objects()
        .admit_connect(&target, "token", &object, &call.user)
        .await?;
    let mut binding = Binding {
        namespace: resource.namespace.clone(),
        serviceaccount: BoundObject::from(&account),
        pod: None,
        secret: None,
        node: None,
    };
    if object
        .at(&["spec", "boundObjectRef"])
        .is_some_and(|v| !v.is_null())
    {
        bind(state, &object, &mut binding).await?;
    }
    if let Some(node) = call.user.node() {
        check_pod_on_node(state, node, &binding).await?;
    }
    let requested_seconds = object.number(&["spec", "expirationSeconds"]);
    let lifetime = requested_seconds.map_or(DEFAULT_LIFETIME, |s| {
        Duration::from_secs(u64::try_from(s).unwrap_or_default())
    });
    let audiences = strings(object.list(&["spec", "audiences"]));
    let mut claims = Claims::new(binding, &audiences, state.now(), lifetime);
    let requested_expiry = claims.exp;
    if lifetime == POD_LIFETIME && claims.binding.pod.is_some() && claims.aud == [ISSUER] {
        claims.exp = Time::from_secs(claims.iat).plus(EXTENDED_LIFETIME).secs();
    }
    if let Some(requester) = requester(state, call).await? {
        claims.limit_to(requester);
    }
    let expiry = requested_expiry.min(claims.exp);
    let token = state.authenticator().sign(&claims)?;
    object.set(&["spec", "audiences"], json!(claims.aud));
    object.set(&["spec", "expirationSeconds"], expiry - claims.iat);
    let expires_at = format_time(Time::from_secs(expiry));
    object.set(
        &["status"],
        json!({ "token": token, "expirationTimestamp": expires_at }),
    );
    let warning = (requested_seconds.is_some() && expiry < requested_expiry).then(|| {
        format!("the token expires at {expires_at}, with the credential that requested it")
    });
    let reply = response::json(201, &object.into_value());
    Ok(response::with_warnings(reply, warning.as_slice()))
}

/// That of the sender, whomever it impersonates.
async fn requester(state: &State, call: &Call) -> Result<Option<Requester>> {
    if let Credential::Token(token) = &call.credential
        && state.external_user(&token.0).await?.is_some()
    {
        return Ok(None);
    }
    Ok(state.authenticator().requester(&call.credential).await?)
}

fn validate_token_request(request: &Object, account: &Object) -> Result<()> {
    let kind = ObjectKind {
        group: "authentication.k8s.io",
        kind: "TokenRequest",
        plural: "TokenRequest",
        ..ObjectKind::BASE
    };
    let mut causes = Causes::default();
    for field in ["name", "namespace"] {
        let own = request.text(&["metadata", field]);
        if !own.is_empty() && own != account.text(&["metadata", field]) {
            let message = format!("must match the service account {field} if specified");
            causes.invalid(&Path::new("metadata").child(field), own, &message);
        }
    }
    if let Some(seconds) = request.number(&["spec", "expirationSeconds"]) {
        let (path, lifetime) = (
            Path::new("spec.expirationSeconds"),
            Duration::from_secs(seconds.max(0).unsigned_abs()),
        );
        if lifetime < MIN_LIFETIME {
            causes.invalid(
                &path,
                seconds,
                "may not specify a duration less than 10 minutes",
            );
        } else if lifetime > MAX_LIFETIME {
            causes.invalid(
                &path,
                seconds,
                "may not specify a duration larger than 2^32 seconds",
            );
        }
    }
    Status::check(&kind, account.name(), causes)?;
    if !request.uid().is_empty() && request.uid() != account.uid() {
        let message = format!(
            "the UID in the token request ({}) does not match the UID of the service account ({})",
            request.uid(),
            account.uid()
        );
        return Err(Status::conflict(&kind, account.name(), &message));
    }
    Ok(())
}

/// A node may only get tokens for the pods that are bound to it.
async fn check_pod_on_node(state: &State, node: &str, binding: &Binding) -> Result<()> {
    let forbidden = || {
        let text = format!("node {node} may only request tokens for pods bound to it");
        Status::new(Reason::Forbidden, text)
    };
    let pod = binding.pod.as_ref().ok_or_else(forbidden)?;
    let target = Target::new(&POD, &binding.namespace, &pod.name);
    let pod = state.objects().get(&target, "").await?;
    match pod.text(&["spec", "nodeName"]) == node {
        true => Ok(()),
        false => Err(forbidden()),
    }
}

/// Binds a token to a Pod, a Secret or a Node. If the reference has a UID, it must match.
async fn bind(state: &State, object: &Object, binding: &mut Binding) -> Result<()> {
    let text = |field: &str| object.text(&["spec", "boundObjectRef", field]);
    let kind = match text("kind") {
        "Pod" => &POD,
        "Secret" => &SECRET,
        "Node" => &NODE,
        other => {
            return Err(Status::bad_request(format!(
                "spec.boundObjectRef: a token must be bound to a Pod, a Secret or a Node, not {other:?}"
            )));
        }
    };
    let namespace = if kind.namespaced {
        &binding.namespace
    } else {
        ""
    };
    let target = Target::new(kind, namespace, text("name"));
    let found = state.objects().get(&target, "").await?;
    let uid = text("uid");
    if !uid.is_empty() && uid != found.uid() {
        let reason = format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record"
        );
        return Err(Status::conflict(kind, found.name(), &reason));
    }
    if kind != &POD {
        let slot = if kind == &SECRET {
            &mut binding.secret
        } else {
            &mut binding.node
        };
        *slot = Some(BoundObject::from(&found));
        return Ok(());
    }
    let account = &binding.serviceaccount.name;
    let pod_account = found.text(&["spec", "serviceAccountName"]);
    if !pod_account.is_empty() && pod_account != account {
        return Err(Status::bad_request(format!(
            "cannot bind token for serviceaccount {account:?} to pod running with different serviceaccount name."
        )));
    }
    binding.pod = Some(BoundObject::from(&found));
    let node = Target::new(&NODE, "", found.text(&["spec", "nodeName"]));
    binding.node = state
        .objects()
        .get(&node, "0")
        .await
        .ok()
        .as_ref()
        .map(BoundObject::from);
    Ok(())
}

fn strings(values: &[Value]) -> Vec<String> {
    let texts = values.iter().filter_map(Value::as_str);
    texts.map(str::to_owned).collect()
}
