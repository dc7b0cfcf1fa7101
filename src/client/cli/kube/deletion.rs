//! Finds the data that a kubectl command may delete. Only kubectl knows all of its flags, so doubt counts as data.

use orc_apply::connect::Cluster;
use orc_apply::files;
use orc_apply::manifest::{DefaultNamespace, Manifest, manifests};
use orc_base::{Result, Time};
use orc_deploy::protection::data::Data;

use crate::protection::data_of;

const CLAIMS: [&str; 3] = ["pvc", "persistentvolumeclaim", "persistentvolumeclaims"];
const VOLUMES: [&str; 3] = ["pv", "persistentvolume", "persistentvolumes"];
const NAMESPACES: [&str; 3] = ["ns", "namespace", "namespaces"];

/// The arguments of a command that deletes objects.
pub(super) struct Deletion(Vec<String>);

impl Deletion {
    pub(super) fn new(args: Vec<String>) -> Option<Self> {
        let command = Self(args);
        let verbs = ["auth", "apply", "delete", "replace"];
        let verb = command.0.iter().find(|arg| verbs.contains(&arg.as_str()));
        let deletes = match verb?.as_str() {
            "delete" => true,
            "apply" => command.has(&["--prune"]),
            "replace" => command.has(&["--force"]),
            _ => false,
        };
        let is_dry_run = command.has(&["--dry-run"]) && !command.has(&["--dry-run=none"]);
        (deletes && !is_dry_run && !command.has(&["-h", "--help"])).then_some(command)
    }

    fn has(&self, flags: &[&str]) -> bool {
        self.0.iter().any(|arg| {
            let name = arg.split_once('=').map_or(arg.as_str(), |(name, _)| name);
            flags.contains(&name) || flags.contains(&arg.as_str())
        })
    }

    /// Of `-n a`, `-na`, `-n=a`, `--namespace a` and `--namespace=a`.
    fn values(&self, short: &str, long: &str) -> Vec<String> {
        let values = self.0.iter().enumerate().filter_map(|(index, arg)| {
            match arg.strip_prefix(long).or(arg.strip_prefix(short))? {
                "" => self.0.get(index + 1).cloned(),
                rest => Some(rest.strip_prefix('=').unwrap_or(rest).to_owned()),
            }
        });
        values.collect()
    }

    pub(super) async fn data(&self, cluster: &Cluster, now: Time) -> Result<Vec<Data>> {
        let given = self.values("-n", "--namespace").pop();
        let namespace = given.as_ref().unwrap_or(&cluster.namespace);
        let is_everywhere = self.has(&["-A", "--all-namespaces"]);
        let here = (!is_everywhere).then(|| namespace.clone());
        let item = |title: &str, namespace| Data::Object {
            title: title.to_owned(),
            namespace,
        };
        let sources = self.values("-f", "--filename");
        if self.has(&["--prune"]) || !self.values("-k", "--kustomize").is_empty() {
            return Ok(vec![item("claims or namespaces", None)]);
        } else if !sources.is_empty() {
            return match self.targets(&sources, namespace, now).await {
                Some(targets) => data_of(&*cluster.objects, &targets).await,
                None => Ok(vec![item("claims or namespaces", None)]),
            };
        }
        let words = self.0.iter().filter(|arg| !arg.starts_with('-'));
        let words = Vec::from_iter(words.flat_map(|arg| arg.split([',', '/'])));
        let names = |kinds: [&str; 3]| {
            let kind = |word: &&str| word.split('.').next().unwrap_or_default().to_lowercase();
            words
                .iter()
                .position(|word| kinds.contains(&kind(word).as_str()))
        };
        let mut data = Vec::new();
        data.extend(names(CLAIMS).map(|_| item("claims", here)));
        data.extend(names(VOLUMES).map(|_| item("persistent volumes", None)));
        if let Some(index) = names(NAMESPACES) {
            if self.has(&["--all", "--field-selector"])
                || !self.values("-l", "--selector").is_empty()
            {
                data.push(item("namespaces", None));
            } else {
                let named = words[index..]
                    .iter()
                    .filter(|word| !NAMESPACES.contains(word));
                data.extend(
                    named.map(|name| item(&format!("namespace/{name}"), Some((*name).to_owned()))),
                );
            }
        }
        Ok(data)
    }

    /// `None` if only kubectl can read the files. A pipe can be read only once.
    async fn targets(
        &self,
        sources: &[String],
        namespace: &str,
        now: Time,
    ) -> Option<Vec<orc_kube::Target>> {
        let is_stored = |source: &String| {
            std::fs::metadata(source).is_ok_and(|found| found.is_file() || found.is_dir())
        };
        if !sources.iter().all(is_stored) {
            return None;
        }
        let documents = files::read(sources, self.has(&["-R", "--recursive"])).await;
        let namespace = DefaultNamespace {
            name: namespace,
            is_explicit: false,
        };
        let manifests = manifests(documents.ok()?, namespace, now, &[]).ok()?;
        Some(manifests.iter().map(Manifest::target).collect())
    }
}
