//! Tests of the controller that maintains the endpoints of Services.

use super::{check, decide};
use crate::control::service::EndpointsController;

const CONTROLLER: EndpointsController = EndpointsController;

#[test]
fn endpoints_reflect_pod_readiness() {
    let state = "
        svc default/web pick:app=web serves=80:8080
        pod default/a label:app=web node=n1 ip=10.0.0.1 phase=Running ready
        pod default/b label:app=web node=n2 ip=10.0.0.2 phase=Running
        pod default/c label:app=web node=n2 ip=10.0.0.3 phase=Running ready leaving
        pod default/d label:app=web node=n2 ip=10.0.0.4 phase=Succeeded
        pod default/e label:app=web phase=Pending
        pod default/f label:app=other ip=10.0.0.6 phase=Running ready";
    check(&CONTROLLER, "svc default/web", state, "?create");
    use orc_reconcile::operation::Action;

    use crate::control::Controller;

    let decision = CONTROLLER.decide(
        &super::cache(state),
        &super::reference("svc default/web"),
        super::now(),
    );
    let objects: Vec<_> = decision
        .operations
        .iter()
        .map(|o| match &o.actions[0] {
            Action::Create { object, .. } => object,
            other => panic!("{other}"),
        })
        .collect();
    let ready: Vec<_> = objects[0]["endpoints"]
        .as_array()
        .unwrap()
        .iter()
        .map(|e| {
            (
                e["addresses"][0].as_str().unwrap(),
                e["conditions"]["ready"].as_bool().unwrap(),
                e["conditions"]["terminating"].as_bool().unwrap(),
            )
        })
        .collect();
    assert_eq!(
        ready,
        [
            ("10.0.0.1", true, false),
            ("10.0.0.2", false, false),
            ("10.0.0.3", false, true)
        ]
    );
    assert_eq!(objects[0]["ports"][0]["port"], 8080);
    assert_eq!(
        objects[1]["subsets"][0]["addresses"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(
        objects[1]["subsets"][0]["notReadyAddresses"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
}

#[test]
fn ignores_selectorless_services_and_clears_stale_slices() {
    check(
        &CONTROLLER,
        "svc default/web",
        "svc default/web serves=80",
        "",
    );
    let state = "
        svc default/web pick:app=web serves=80
        slice default/web-old label:kubernetes.io/service-name=web label:endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io
        slice default/mine label:kubernetes.io/service-name=web
        ep default/web";
    check(&CONTROLLER, "svc default/web", state, "?empties");
}

#[test]
fn splits_many_endpoints_and_finds_named_ports() {
    let pods: String = (0..250)
        .map(|n| {
            format!(
                "pod default/p{n} label:app=web ip=10.0.{}.{} ready phase=Running\n",
                n / 250,
                n % 250
            )
        })
        .collect();
    let found = decide(
        &CONTROLLER,
        "svc default/web",
        &format!("svc default/web pick:app=web serves=80\n{pods}"),
    );
    assert_eq!(found.matches("create EndpointSlice").count(), 3, "{found}");
    let named = "
        svc default/web pick:app=web serves=80:http
        pod default/a label:app=web ip=10.0.0.1 ready phase=Running spec:containers=[{\"name\":\"x\",\"ports\":[{\"name\":\"http\",\"containerPort\":8000}]}]
        pod default/b label:app=web ip=10.0.0.2 ready phase=Running spec:containers=[{\"name\":\"x\",\"ports\":[{\"name\":\"http\",\"containerPort\":9000}]}]";
    let found = decide(&CONTROLLER, "svc default/web", named);
    assert_eq!(found.matches("create EndpointSlice").count(), 2, "{found}");
}

/// The slices and then the Endpoints that are created for the Service `web`.
fn created(state: &str) -> Vec<serde_json::Value> {
    use crate::control::Controller;

    let subject = super::reference("svc default/web");
    let decision = CONTROLLER.decide(&super::cache(state), &subject, super::now());
    let actions = decision
        .operations
        .into_iter()
        .flat_map(|operation| operation.actions);
    let objects = actions.filter_map(|action| match action {
        orc_reconcile::operation::Action::Create { object, .. } => Some(object),
        _ => None,
    });
    objects.collect()
}

#[test]
fn endpoints_have_the_first_family_and_slices_have_both() {
    let objects = created(
        r#"svc default/web pick:app=web serves=80 spec:ipFamilies=["IPv6","IPv4"] spec:publishNotReadyAddresses=true
           pod default/a label:app=web ip=10.0.0.1 status:podIPs=[{"ip":"10.0.0.1"},{"ip":"fd00::1"}] leaving"#,
    );
    assert_eq!(objects[0]["endpoints"][0]["addresses"][0], "10.0.0.1");
    assert_eq!(objects[1]["endpoints"][0]["addresses"][0], "fd00::1");
    assert_eq!(
        objects[1]["endpoints"][0]["conditions"],
        serde_json::json!({ "ready": true, "serving": false, "terminating": true })
    );
    assert_eq!(objects[2]["subsets"][0]["addresses"][0]["ip"], "fd00::1");
}

#[test]
fn endpoints_over_capacity_keep_the_ready_addresses() {
    let pods: String = (0..1001)
        .map(|n| {
            let ready = if n == 1000 { "ready" } else { "" };
            format!(
                "pod default/p{n:04} label:app=web ip=10.0.{}.{} {ready}\n",
                n / 250,
                n % 250
            )
        })
        .collect();
    let objects = created(&format!("svc default/web pick:app=web serves=80\n{pods}"));
    let endpoints = objects.last().unwrap();
    let annotations = &endpoints["metadata"]["annotations"];
    assert_eq!(
        annotations["endpoints.kubernetes.io/over-capacity"],
        "truncated"
    );
    let counts = ["addresses", "notReadyAddresses"]
        .map(|list| endpoints["subsets"][0][list].as_array().unwrap().len());
    assert_eq!(counts, [1, 999]);
}

#[test]
fn a_named_port_may_be_that_of_a_sidecar() {
    for (policy, count) in [(r#","restartPolicy":"Always""#, 1), ("", 0)] {
        let objects = created(&format!(
            r#"svc default/web pick:app=web serves=80:http
               pod default/a label:app=web ip=10.0.0.1 spec:initContainers=[{{"name":"i","ports":[{{"name":"http","containerPort":8}}]{policy}}}]"#
        ));
        assert_eq!(objects[0]["ports"].as_array().unwrap().len(), count);
    }
}
