//! Signs the certificate of a pod's identity volume, only for the node that runs the pod.

use orc_identity::{Settings, Subject};
use orc_kube::kinds::POD;
use orc_kube::pki::workload::{self, SigningRequest};
use orc_kube::pod_rules::MIRROR_ANNOTATION;
use orc_kube::routes::IDENTITY;
use orc_kube::user::User;
use orc_kube::{Object, Objects as _, Reason, Result, Status, Target};

use crate::server::audit::Line;
use crate::server::body;
use crate::server::response::{self, Reply};
use crate::server::state::State;

/// `POST /orc/v1/identity`. `sender` is the user before any impersonation.
pub(super) async fn handle<B>(state: &State, sender: &User, body: B) -> Result<Reply>
where
    B: hyper::body::Body + Send,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let audit = |namespace: &str, pod: &str, code: u16| {
        state.audit(&Line {
            user: sender.name.clone(),
            verb: "create".into(),
            resource: "identity".into(),
            namespace: namespace.escape_debug().to_string(),
            name: pod.escape_debug().to_string(),
            code,
        });
    };
    let Some(node) = sender.node() else {
        audit("", "", 403);
        return Err(forbidden());
    };
    let body = body::read_up_to(body, IDENTITY.max_bytes()).await?;
    IDENTITY.check_items(&body)?;
    let request: SigningRequest =
        serde_json::from_slice(&body).map_err(|error| Status::bad_request(error.to_string()))?;
    let reply = sign(state, node, &request).await;
    let code = reply
        .as_ref()
        .map_or_else(Status::code, |reply| reply.status().as_u16());
    audit(&request.namespace, &request.pod, code);
    reply
}

async fn sign(state: &State, node: &str, request: &SigningRequest) -> Result<Reply> {
    let target = Target::new(&POD, &request.namespace, &request.pod);
    let pod = match state.objects().get(&target, "").await {
        Err(status) if status.reason() == Reason::NotFound => return Err(forbidden()),
        pod => pod?,
    };
    let settings = volume_settings(&pod, node, request).ok_or_else(forbidden)??;
    let subject = match (&settings.service, pod.text(&["spec", "serviceAccountName"])) {
        (Some(service), _) => Subject::service(pod.namespace(), service),
        (None, "") => Subject::service_account(pod.namespace(), "default"),
        (None, account) => Subject::service_account(pod.namespace(), account),
    };
    let authority = workload::load_or_create_ca(state.objects()).await?;
    let svid = authority.sign(
        &subject,
        &request.public_key,
        settings.lifetime,
        state.now(),
    )?;
    Ok(response::json(201, &serde_json::json!(svid)))
}

/// The settings of the requested volume, or `None` if the node is not entitled to its certificate.
fn volume_settings(
    pod: &Object,
    node: &str,
    request: &SigningRequest,
) -> Option<orc_base::Result<Settings>> {
    // Mirror pods are excluded because a node can create them itself, in any namespace.
    if pod.text(&["spec", "nodeName"]) != node
        || pod.uid() != request.uid
        || pod.annotation(MIRROR_ANNOTATION).is_some()
        || matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed")
    {
        return None;
    }
    let volume = pod
        .list(&["spec", "volumes"])
        .iter()
        .find(|volume| volume["name"] == request.volume)?;
    workload::volume_settings(&serde_json::from_value(volume.clone()).ok()?)
}

fn forbidden() -> Status {
    Status::new(
        Reason::Forbidden,
        "only the node that runs a pod may request the certificate of its identity volume",
    )
}
