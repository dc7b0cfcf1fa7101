//! `build`: turns the flags into a build request, runs it and exports the result.

pub(crate) mod builder;
pub(crate) mod builder_names;
pub(crate) mod options;

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Context, Error, Result, os, units};
use orc_commands::build::context::{self, BuildInput};
use orc_commands::build::secrets::{find_ssh_agent, read_secret};
use orc_commands::build::{output, progress, shell};
use orc_commands::exit::{OK, Outcome};
use orc_commands::input;
use orc_compose::key_files::KeyFiles;
use orc_host::container::Resources;
use orc_host::image::build::{BuildRequest, BuildSpec, ContextSource, DockerfileSource};
use orc_notation::flags::build::{self as parse, Output};
use orc_notation::flags::{env, limits, network};
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::build::options::Build;
use crate::session::Session;

impl Build {
    /// Builds the image and exports it to the outputs. With `--quiet`, prints only the image ID.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let directory = input::current_dir()?;
        self.validate()?;
        builder_names::BuilderNames::check_flag(&session.endpoint, self.builder.as_deref())?;
        let debug = shell::request(self.debug, session.endpoint.client.as_docker);
        if debug.is_some() && (self.context == "-" || self.file.as_deref() == Some("-")) {
            return Err(Error::invalid(
                "`--debug` needs standard input for the shell: pass the Dockerfile and the context as paths",
            )
            .into());
        }
        let outputs = self.outputs(&directory)?;
        let BuildInput {
            context,
            dockerfile,
            archive,
        } = context::resolve(
            &self.context,
            self.file.as_deref(),
            &directory,
            tokio::io::stdin(),
        )
        .await?;
        let mut spec = self.spec(&directory, context, dockerfile)?;
        spec.tags.extend(outputs.iter().flat_map(output_tags));
        spec.tags.dedup();
        spec.debug = debug;
        if outputs.iter().any(is_push) && spec.tags.is_empty() {
            return Err(Error::invalid("cannot push an image without a tag: use `--tag`").into());
        }
        check_platforms(&spec, &outputs)?;
        if outputs.iter().any(is_push) {
            self.trust.check_push()?;
        }
        let host = session.host().await?;
        self.trust.check_build(&*host, &spec).await?;
        spec.key_files = KeyFiles::in_directory(&directory, os::env_vars().collect()).find(&spec);
        let tags = spec.tags.clone();
        let check = spec.check;
        let mode = if self.quiet {
            Mode::Quiet
        } else {
            self.progress
        };
        let built = progress::build(
            &*host,
            BuildRequest {
                spec,
                archive,
                session: None,
            },
            mode,
        )
        .await?;
        let Some(image) = built.image else {
            return Ok(report_check(check, built.warnings));
        };
        if let Some(path) = &self.iidfile {
            write(path, &image)?;
        }
        if let Some(path) = &self.metadata_file {
            write(path, &metadata(&image, &tags))?;
        }
        for output in &outputs {
            output::export(&*host, output, &image, &tags, mode).await?;
        }
        if outputs.iter().any(is_files) && !outputs.iter().any(is_image) && tags.is_empty() {
            // Only the files were requested, so remove the image, unless it has been tagged or used in the
            // meantime.
            let found = host.inspect_image(&image).await;
            if found.is_ok_and(|found| found.tags.is_empty()) {
                let _ = host.remove_image(&image, false).await;
            }
            return Ok(OK);
        }
        match mode {
            Mode::Quiet => out::line(&image),
            Mode::Json => {}
            _ if tags.is_empty() => out::note(&format!("Built {image}")),
            _ => out::note(&format!("Built {image} as {}", tags.join(", "))),
        }
        Ok(OK)
    }

    fn validate(&self) -> Result<()> {
        match self.call.as_deref() {
            None | Some("build" | "check" | "lint") => {}
            Some(other) => {
                return Err(Error::unsupported(format!(
                    "`--call {other}` is not supported: use build or check"
                )));
            }
        }
        let is_requested = |text: &Option<String>| {
            text.as_deref()
                .is_some_and(|text| !matches!(text, "false" | "0" | "mode=min"))
        };
        for (flag, set) in [
            ("--provenance", is_requested(&self.provenance)),
            ("--sbom", is_requested(&self.sbom)),
            ("--attest", !self.attest.is_empty()),
        ] {
            if set {
                out::warning(&format!(
                    "`{flag}` is ignored: attestations are not supported"
                ));
            }
        }
        // `docker build` ignores these too.
        for (flag, set, reason) in [
            (
                "--isolation",
                self.isolation.is_some(),
                "it only applies to Windows",
            ),
            (
                "--security-opt",
                !self.security_opt.is_empty(),
                "use `--allow security.insecure` and `RUN --security=insecure`",
            ),
            (
                "--squash",
                self.squash,
                "end the Dockerfile with `FROM scratch` and `COPY --from=… / /` to get a single layer",
            ),
        ] {
            if set {
                out::warning(&format!("`{flag}` is ignored: {reason}"));
            }
        }
        Ok(())
    }

    fn outputs(&self, directory: &Path) -> Result<Vec<Output>> {
        let mut outputs: Vec<Output> = self
            .output
            .iter()
            .map(|text| parse::parse_output(text, directory))
            .collect::<Result<_>>()?;
        if self.push {
            let push = Output::Image {
                names: Vec::new(),
                push: true,
            };
            match outputs
                .iter_mut()
                .find(|output| matches!(output, Output::Image { .. }))
            {
                Some(Output::Image { push, .. }) => *push = true,
                _ => outputs.push(push),
            }
        }
        if self.load && !outputs.is_empty() {
            outputs.push(Output::Image {
                names: Vec::new(),
                push: false,
            });
        }
        Ok(outputs)
    }

    fn spec(
        &self,
        directory: &Path,
        context: ContextSource,
        dockerfile: DockerfileSource,
    ) -> Result<BuildSpec> {
        let bytes = |text: &Option<String>| text.as_deref().map(units::parse_bytes).transpose();
        let contexts = self.build_context.iter().map(|text| {
            let (name, source) = parse::parse_context(text, directory)?;
            Ok((name, context::identify(source)?))
        });
        Ok(BuildSpec {
            contexts: contexts.collect::<Result<_>>()?,
            context,
            dockerfile,
            target: self.target.clone().filter(|target| !target.is_empty()),
            tags: self.tag.clone(),
            args: input::build_args(&self.build_arg)?,
            labels: env::parse_pairs("label", &self.label)?,
            platform: (!self.platform.is_empty()).then(|| self.platform.join(",")),
            pull: self.pull,
            no_cache: self.no_cache,
            no_cache_filter: self.no_cache_filter.clone(),
            cache_from: self.cache_from.clone(),
            cache_to: self.cache_to.clone(),
            secrets: self
                .secret
                .iter()
                .map(|text| read_secret(text, directory))
                .collect::<Result<_>>()?,
            ssh: self
                .ssh
                .iter()
                .map(|text| find_ssh_agent(text, directory))
                .collect::<Result<_>>()?,
            network: self.network.clone().filter(|mode| mode != "default"),
            extra_hosts: self
                .add_host
                .iter()
                .map(|text| network::add_host(text))
                .collect::<Result<_>>()?,
            shm_bytes: bytes(&self.shm_size)?.filter(|bytes| *bytes > 0),
            ulimits: self
                .ulimit
                .iter()
                .map(|text| limits::ulimit(text))
                .collect::<Result<_>>()?,
            resources: Resources {
                memory_bytes: bytes(&self.memory)?,
                memory_swap_bytes: self.memory_swap.as_deref().map(limits::swap).transpose()?,
                cpu_shares: self.cpu_shares,
                cpu_period_us: self.cpu_period,
                cpu_quota_us: self.cpu_quota,
                cpuset_cpus: self.cpuset_cpus.clone(),
                cpuset_mems: self.cpuset_mems.clone(),
                ..Resources::default()
            },
            allow: self.allow.clone(),
            denies_downloads: false,
            key_files: Vec::new(),
            compression: parse::compression(&self.output)?,
            cache_only: false,
            debug: None,
            credentials: BTreeMap::new(),
            check: self.check || self.call.as_deref().is_some_and(|call| call != "build"),
        })
    }
}

/// Outputs are exported from the image store, where the other platforms are reachable only through a tag.
fn check_platforms(spec: &BuildSpec, outputs: &[Output]) -> Result<()> {
    if !spec.platform.iter().any(|list| list.contains(',')) {
        return Ok(());
    }
    outputs.iter().try_for_each(|output| match output {
        Output::Local(_) | Output::Tar(_) => Err(Error::unsupported(
            "`--output type=local` and `type=tar` take one platform: run a build for each",
        )),
        Output::Archive(_) if spec.tags.is_empty() => Err(Error::invalid(
            "cannot export a multi-platform image without a tag: use `--tag`",
        )),
        _ => Ok(()),
    })
}

fn output_tags(output: &Output) -> Vec<String> {
    match output {
        Output::Image { names, .. } => names.clone(),
        _ => Vec::new(),
    }
}

fn is_push(output: &Output) -> bool {
    matches!(output, Output::Image { push: true, .. })
}

fn is_image(output: &Output) -> bool {
    matches!(output, Output::Image { .. })
}

fn is_files(output: &Output) -> bool {
    !is_image(output)
}

/// Prints the summary of `--check`. Warnings make it fail, as with `docker build --check`.
fn report_check(check: bool, warnings: usize) -> u8 {
    match (check, warnings) {
        (true, 0) => {
            out::note("Check complete, no warnings found.");
            OK
        }
        (true, count) => {
            out::note(&format!(
                "Check complete, {count} warnings have been found!"
            ));
            1
        }
        (false, _) => OK,
    }
}

fn metadata(image: &str, tags: &[String]) -> String {
    let fields = serde_json::json!({
        "containerimage.config.digest": image,
        "containerimage.digest": image,
        "image.name": tags.join(","),
    });
    format!("{fields:#}\n")
}

fn write(path: &str, text: &str) -> Result<()> {
    std::fs::write(path, text).context(|| format!("write {path}"))
}
