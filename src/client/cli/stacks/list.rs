//! `orc stack ls`.

use std::collections::BTreeMap;

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_compose::stack::objects::stack_of;
use orc_terminal::format::{Column, Format, Row};

use crate::session::Session;

const COLUMNS: &[Column] = &[("NAME", "Name"), ("SERVICES", "Services")];

/// List stacks
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Output format: table, json, or a template such as '{{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

impl List {
    pub(super) async fn run(self, session: &Session) -> Outcome {
        let format = Format::parse(self.format.as_deref(), false)?;
        let services = session.membership().await?.services().await?;
        let mut stacks: BTreeMap<String, u64> = BTreeMap::new();
        for service in services.list_services().await? {
            if let Some(stack) = stack_of(&service.spec.labels) {
                *stacks.entry(stack.to_owned()).or_default() += 1;
            }
        }
        let rows: Vec<Row> = stacks
            .into_iter()
            .map(|(name, count)| {
                Row::default()
                    .with("Name", name)
                    .with("Services", count.to_string())
                    .with("Orchestrator", "Swarm")
            })
            .collect();
        format.print(COLUMNS, &rows)?;
        Ok(OK)
    }
}
