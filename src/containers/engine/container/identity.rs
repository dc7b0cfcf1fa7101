//! Issues and renews the certificate files of a container with the label `orc.dev/identity`. They are stored
//! in the run root.
//!
//! Containers in pods never get a certificate from the host's CA, because users of any namespace can choose
//! their labels.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::duty::Duty;
use orc_base::{Context as _, Result, fs};
use orc_host::container::Content;
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::volume::{Access, VolumeContent, VolumeFile};
use orc_identity::{CertificateAuthority, DIRECTORY, Key, Settings, Subject};
use orc_runtime::spec::Mount;

use crate::config::translate;
use crate::container::handle::ContainerHandle;
use crate::container::lifecycle::Phase;
use crate::core::{Core, blocking};
use crate::state::records::ContainerRecord;
use crate::volume::projection;

/// Timers stop while the host is suspended, so the clock is read this often. Also the delay after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The label was validated when the container was created.
fn settings(record: &ContainerRecord) -> Option<Settings> {
    Settings::from_labels(&record.spec.labels)
        .ok()?
        .filter(|_| record.sandbox.is_none())
}

fn directory(core: &Core, record: &ContainerRecord) -> PathBuf {
    core.store.dirs().run_container(&record.id).join("identity")
}

/// Issues the initial files for a run and returns their mount. Performs blocking I/O.
pub(super) fn prepare(core: &Core, record: &ContainerRecord) -> Result<Option<Mount>> {
    let Some(settings) = settings(record) else {
        return Ok(None);
    };
    let directory = directory(core, record);
    fs::create_dir_all(&directory, 0o755)?;
    // Regardless of the umask.
    std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o755))?;
    issue(core, record, &settings).context(|| "issue an identity certificate")?;
    Ok(Some(translate::generated_mount(directory, DIRECTORY, true)))
}

fn issue(core: &Core, record: &ContainerRecord, settings: &Settings) -> Result<()> {
    let label = |key: &str| record.spec.labels.get(key).map(String::as_str);
    let service = settings
        .service
        .as_deref()
        .or(label("com.docker.compose.service"));
    let subject = Subject::service(
        label(COMPOSE_PROJECT).unwrap_or("default"),
        service.unwrap_or(record.name.as_str()),
    );
    let key = Key::generate()?;
    let svid = CertificateAuthority::for_host(core.store.dirs())?.sign(
        &subject,
        &key.public,
        settings.lifetime,
        core.now(),
    )?;
    let files = svid.files(&key, settings).map(|file| VolumeFile {
        path: file.name.into(),
        content: Content(file.text.into_bytes()),
        access: Access {
            uid: file.uid,
            gid: 0,
            mode: file.mode,
        },
    });
    let content = VolumeContent {
        files: Some(files.into()),
        ..VolumeContent::default()
    };
    projection::write_content(&directory(core, record), &content)
}

/// Renews the files while the container runs. A restarted daemon does not know when they were last issued, so
/// it assumes the container's start time.
pub(super) async fn renew(core: &Arc<Core>, container: &ContainerHandle) -> ! {
    let (
        Some(settings),
        Phase::Running {
            started_at: mut issued,
            ..
        },
    ) = (settings(&container.record()), container.phase())
    else {
        std::future::pending::<!>().await;
    };
    let mut duty = Duty::new("identity-renewal", CHECK_INTERVAL);
    loop {
        duty.attempt(async {
            let (now, due) = (core.now(), issued.plus(settings.renew_after()));
            if (issued..due).contains(&now) {
                tokio::time::sleep(due.since(now).min(CHECK_INTERVAL)).await;
                return Ok(());
            }
            let (core, record, settings) = (core.clone(), container.record(), settings.clone());
            blocking(move || issue(&core, &record, &settings))
                .await
                .context(|| format!("renew the certificate of {}", container.record().name))?;
            issued = now;
            Ok(())
        })
        .await;
    }
}
