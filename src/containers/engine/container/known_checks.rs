//! The health checks that may run early: those that change nothing, are cheap, and pass only when a server answers.
//!
//! Others break real images. A probe of RabbitMQ at its start creates the Erlang cookie as root, which kills the server,
//! and a bare connection or a process check passes before the server is ready.

use orc_base::words;

struct KnownCheck {
    programs: &'static [&'static str],
    /// The options that take a value.
    valued: &'static str,
    accepts: fn(&Arguments<'_>) -> bool,
    /// What it must print, since it exits with 0 whatever the server answers.
    prints: &'static str,
}

const KNOWN_CHECKS: [KnownCheck; 6] = [
    KnownCheck {
        programs: &["pg_isready"],
        valued: "",
        accepts: |_| true,
        prints: "",
    },
    KnownCheck {
        programs: &["mysqladmin", "mariadb-admin"],
        valued: "-h -P -S -u -p --host --port --protocol --socket --user",
        accepts: |arguments| arguments.is_ping(),
        prints: "",
    },
    KnownCheck {
        programs: &["healthcheck.sh"],
        valued: "",
        accepts: |arguments| arguments.has("--connect"),
        prints: "",
    },
    KnownCheck {
        programs: &["redis-cli", "valkey-cli", "keydb-cli"],
        valued: "-a -h -n -p -s -u --cacert --cert --key --pass --sni --user",
        accepts: |arguments| arguments.is_ping(),
        prints: "PONG",
    },
    KnownCheck {
        programs: &["curl"],
        valued: "-A -b -c -d -e -F -H -K -m -o -T -u -w -x -X --request",
        accepts: |arguments| {
            arguments.has("-f --fail --fail-with-body")
                && arguments.only_reads("-X --request")
                && !arguments.has("-d -F -K -T --config --data* --form* --json --upload-file")
        },
        prints: "",
    },
    KnownCheck {
        programs: &["wget"],
        valued: "-e -o -O -P -t -T -U -Y --method",
        accepts: |arguments| {
            arguments.only_reads("--method")
                && !arguments.has("-e --body-* --config --execute --post-*")
        },
        prints: "",
    },
];

/// How a probe shows that the server is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Proof {
    prints: &'static str,
}

impl Proof {
    pub(super) fn is_given(self, exit_code: i32, output: &str) -> bool {
        exit_code == 0 && output.contains(self.prints)
    }
}

/// `None` unless `command` is a known check, in a shell optionally with redirections, `| grep` and `|| exit 1`.
pub(super) fn recognize(command: &[String]) -> Option<Proof> {
    let (words, has_grep) = match command {
        [shell, flag, line]
            if flag == "-c" && matches!(base_name(shell), "sh" | "bash" | "ash" | "dash") =>
        {
            first_command(line)?
        }
        _ => (command.to_vec(), false),
    };
    let (program, rest) = words.split_first()?;
    let mut known = KNOWN_CHECKS.iter();
    let check = known.find(|check| check.programs.contains(&base_name(program)))?;
    (check.accepts)(&Arguments::parse(rest, check.valued)).then_some(Proof {
        prints: if has_grep { "" } else { check.prints },
    })
}

fn base_name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}

/// The words of a line's check, and whether its output goes to `grep`. `None` if the line does anything else.
fn first_command(line: &str) -> Option<(Vec<String>, bool)> {
    let line = line.trim().replace("2>&1", " ").replace(">&2", " ");
    if line.contains(['\n', ';', '&', '`', '(', '<']) {
        return None;
    }
    let line = line.replace("2>", ">").replace('>', " > ");
    let words = words::split(&line.replace('|', " | ")).ok()?;
    let mut stages = Vec::from_iter(words.split(|word| word == "|").map(without_redirections));
    // `||` is two separators with nothing between them.
    if let [.., empty, last] = &stages[..]
        && empty.is_empty()
        && *last == ["exit", "1"]
    {
        stages.truncate(stages.len() - 2);
    }
    match &stages[..] {
        [check] => Some((check.clone(), false)),
        [check, filter] if base_name(filter.first()?) == "grep" => Some((check.clone(), true)),
        _ => None,
    }
}

fn without_redirections(words: &[String]) -> Vec<String> {
    let is_kept = |index: &usize| {
        words[index.saturating_sub(1)..=*index]
            .iter()
            .all(|word| word != ">")
    };
    let kept = (0..words.len()).filter(is_kept);
    kept.map(|index| words[index].clone()).collect()
}

/// A command line as getopt_long(3) reads it.
#[derive(Default)]
struct Arguments<'a> {
    /// Each with its dashes, and its value or else `""`.
    options: Vec<(String, &'a str)>,
    operands: Vec<&'a str>,
}

impl<'a> Arguments<'a> {
    fn parse(words: &'a [String], valued: &str) -> Self {
        let (mut parsed, mut words) = (Self::default(), words.iter().map(String::as_str));
        while let Some(word) = words.next() {
            if word.starts_with("--") {
                let (name, value) = match word.split_once('=') {
                    Some(option) => option,
                    None if is_among(word, valued) => (word, words.next().unwrap_or_default()),
                    None => (word, ""),
                };
                parsed.options.push((name.to_owned(), value));
            } else if let Some(letters) = word.strip_prefix('-') {
                for (index, letter) in letters.char_indices() {
                    let (name, rest) =
                        (format!("-{letter}"), &letters[index + letter.len_utf8()..]);
                    if is_among(&name, valued) {
                        let value = if rest.is_empty() {
                            words.next()
                        } else {
                            Some(rest)
                        };
                        parsed.options.push((name, value.unwrap_or_default()));
                        break;
                    }
                    parsed.options.push((name, ""));
                }
            } else {
                parsed.operands.push(word);
            }
        }
        parsed
    }

    fn values_of(&self, names: &str) -> impl Iterator<Item = &str> {
        let options = self.options.iter();
        options.filter_map(move |(name, value)| is_among(name, names).then_some(*value))
    }

    fn has(&self, names: &str) -> bool {
        self.values_of(names).next().is_some()
    }

    /// Whether these options name no method but GET and HEAD.
    fn only_reads(&self, names: &str) -> bool {
        self.values_of(names)
            .all(|method| matches!(method, "GET" | "HEAD"))
    }

    fn is_ping(&self) -> bool {
        matches!(self.operands[..], [command] if command.eq_ignore_ascii_case("ping"))
    }
}

/// `names` are separated by spaces, and may end with `*`.
fn is_among(option: &str, names: &str) -> bool {
    names.split(' ').any(|name| match name.strip_suffix('*') {
        Some(prefix) => option.starts_with(prefix),
        None => option == name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_shell(line: &str) -> Option<Proof> {
        recognize(&["/bin/sh", "-c", line].map(String::from))
    }

    #[test]
    fn known_checks_are_recognized_as_people_write_them() {
        for line in [
            "pg_isready",
            "pg_isready -U ${POSTGRES_USER} -d \"$POSTGRES_DB\" || exit 1\n",
            "/usr/bin/pg_isready -q >/dev/null 2>&1",
            "mysqladmin ping -h localhost -u root -p$MYSQL_ROOT_PASSWORD --silent",
            "mariadb-admin --user root --password=x -h 127.0.0.1 ping | grep 'is alive'",
            "healthcheck.sh --su-mysql --connect --innodb_initialized",
            "redis-cli ping",
            "valkey-cli --no-auth-warning -a secret -p 6380 PING|grep -q PONG",
            "keydb-cli --raw ping 2> /dev/null",
            "curl -f http://localhost:8080/health||exit 1",
            "curl -fsSI -o/dev/null -H 'Host: a' localhost",
            "curl --silent --fail -X GET localhost | grep -q '\"ok\"' || exit 1",
            "wget -qO- 127.0.0.1:5000/visits",
            "wget --no-verbose --tries=1 --spider http://localhost/ || exit 1",
        ] {
            assert!(in_shell(line).is_some(), "{line}");
        }
        assert!(recognize(&["curl", "-f", "http://a/?b&c"].map(String::from)).is_some());
    }

    #[test]
    fn other_checks_keep_their_schedule() {
        for line in [
            "",
            "true",
            "exit 0",
            "pgrep nginx",
            "nc -z localhost 5432",
            "bash -c '</dev/tcp/localhost/80'",
            "/healthcheck.py",
            "healthcheck.sh",
            "rabbitmq-diagnostics -q ping",
            "mongosh --eval 'db.adminCommand({ping: 1})'",
            "redis-cli --raw incr ping",
            "mysqladmin flush-logs ping",
            "curl localhost",
            "curl -o file localhost",
            "curl -fXPOST localhost",
            "curl -f --request=DELETE localhost",
            "curl -fd x localhost",
            "curl -f --data-raw x localhost",
            "wget --post-data=x localhost",
            "wget --method PUT localhost",
            "pg_isready || exit 0",
            "pg_isready || true",
            "pg_isready | cat",
            "pg_isready | grep a | wc -l",
            "pg_isready && psql -c 'delete from t'",
            "pg_isready; touch /ready",
            "pg_isready\ntouch /ready",
            "pg_isready -U $(whoami)",
            // dash runs this in the background, and so exits with 0.
            "curl -f localhost &>/dev/null",
        ] {
            assert_eq!(in_shell(line), None, "{line}");
        }
    }

    #[test]
    fn redis_must_answer_pong() {
        let bare = in_shell("redis-cli ping").unwrap();
        assert!(bare.is_given(0, "PONG\n"));
        assert!(!bare.is_given(0, "LOADING Redis is loading the dataset in memory\n"));
        let filtered = in_shell("redis-cli ping | grep -q PONG").unwrap();
        assert!(filtered.is_given(0, "") && !filtered.is_given(1, ""));
    }
}
