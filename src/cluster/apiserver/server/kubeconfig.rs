//! Renders kubeconfig files. The output is JSON, which is also valid YAML.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use orc_kube::pki::ca::IssuedCertificate;

/// A kubeconfig with only a cluster entry: the server URL and its CA certificates.
pub fn cluster(name: &str, server: &str, roots: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{
            "name": name,
            "cluster": { "server": server, "certificate-authority-data": STANDARD.encode(roots) },
        }],
    })
}

/// A kubeconfig with one cluster, one user and one context, all named `name`. `server` is a URL, `roots`
/// PEM, `user` the user's certificate and key.
pub fn render(name: &str, server: &str, roots: &str, user: &IssuedCertificate) -> Value {
    let data = |pem: &str| STANDARD.encode(pem);
    let mut config = cluster(name, server, roots);
    config["users"] = json!([{
        "name": name,
        "user": {
            "client-certificate-data": data(&user.certificate),
            "client-key-data": data(&user.key),
        },
    }]);
    config["contexts"] = json!([{ "name": name, "context": { "cluster": name, "user": name } }]);
    config["current-context"] = json!(name);
    config["preferences"] = json!({});
    config
}
