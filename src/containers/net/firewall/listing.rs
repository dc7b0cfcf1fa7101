//! Parses the output of `iptables-save -t filter`.

use std::collections::BTreeMap;

/// How many jumps are followed; the kernel's `NFT_JUMP_STACK_SIZE`.
pub(super) const MAX_JUMP_DEPTH: usize = 16;

/// The chains of a table, by name.
#[derive(Debug, Default)]
pub(super) struct Listing(BTreeMap<String, Chain>);

#[derive(Debug, Default)]
struct Chain {
    policy_drop: bool,
    rules: Vec<Rule>,
}

/// The arguments after `-A CHAIN`. Quoted ones keep their quotes.
#[derive(Debug)]
pub(super) struct Rule(pub(super) Vec<String>);

impl Listing {
    pub(super) fn parse(text: &str) -> Self {
        let mut chains = BTreeMap::<String, Chain>::new();
        for line in text.lines() {
            match split_arguments(line).as_slice() {
                [append, chain, rule @ ..] if append == "-A" => {
                    chains
                        .entry(chain.clone())
                        .or_default()
                        .rules
                        .push(Rule(rule.to_vec()));
                }
                [chain, policy, ..] if chain.starts_with(':') => {
                    chains.entry(chain[1..].to_owned()).or_default().policy_drop = policy == "DROP";
                }
                _ => {}
            }
        }
        Self(chains)
    }

    pub(super) fn has_chain(&self, chain: &str) -> bool {
        self.0.contains_key(chain)
    }

    pub(super) fn rules(&self, chain: &str) -> &[Rule] {
        self.0.get(chain).map_or(&[], |chain| &chain.rules)
    }

    /// Whether the chain denies by default.
    pub(super) fn denies_by_default(&self, chain: &str) -> bool {
        self.0.get(chain).is_some_and(|chain| {
            chain.policy_drop
                || chain
                    .rules
                    .iter()
                    .any(|rule| self.denies_all(rule, MAX_JUMP_DEPTH))
        })
    }

    /// Whether the rule denies all remaining packets, or logs them as denied.
    pub(super) fn is_catch_all(&self, rule: &Rule) -> bool {
        // ufw fills and empties its logging chains as the log level changes.
        if rule.target().starts_with("ufw") && rule.target().contains("-logging-") {
            return rule.target().contains("-after-");
        }
        self.denies_all(rule, MAX_JUMP_DEPTH)
    }

    fn denies_all(&self, rule: &Rule, depth: usize) -> bool {
        let mut next = self.rules(rule.target()).iter();
        rule.is_unconditional()
            && (matches!(rule.target(), "DROP" | "REJECT")
                || depth > 0 && next.any(|rule| self.denies_all(rule, depth - 1)))
    }
}

impl Rule {
    pub(super) fn value(&self, option: &str) -> Option<&str> {
        let pair = self.0.windows(2).find(|pair| pair[0] == option)?;
        Some(pair[1].trim_matches('"'))
    }

    pub(super) fn target(&self) -> &str {
        self.value("-j").or(self.value("-g")).unwrap_or_default()
    }

    /// The arguments before the target.
    pub(super) fn matches(&self) -> &[String] {
        self.0
            .split(|word| word == "-j" || word == "-g")
            .next()
            .unwrap_or_default()
    }

    /// Whether it applies to every new connection, or to all of one protocol.
    fn is_unconditional(&self) -> bool {
        self.matches().chunks(2).all(|pair| match pair {
            [option, value] => match option.as_str() {
                "-m" | "--comment" => true,
                "-p" => value == "tcp" || value == "udp",
                "--state" | "--ctstate" => value.contains("NEW"),
                _ => false,
            },
            _ => false,
        })
    }
}

fn split_arguments(line: &str) -> Vec<String> {
    let (mut quoted, mut escaped) = (false, false);
    let words = line.split(|character| {
        quoted ^= character == '"' && !escaped;
        escaped = character == '\\' && !escaped;
        character == ' ' && !quoted
    });
    words
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}
