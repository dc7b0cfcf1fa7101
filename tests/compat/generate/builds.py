#!/usr/bin/env python3
"""Prints scenarios without answers, each with a random build context and Dockerfile.

    builds.py FIRST_SEED COUNT

A scenario depends only on its seed. It prints the files and the configuration of the image, or fails with the build.
Commands in RUN write what they observe to files, so that it is compared too. files.py does the work on the host.
"""

import os
import random
import re
import shlex
import sys

FILES = "/run/compat/files.py"
BASE = "example/busybox"
DIRECTORIES = ["src", "src/lib", "src/lib/node_modules", "src/test", "docs", "node_modules", "node_modules/dep"]
DIRECTORIES += ["config", "dist", "target", ".git", "etc", "bin"]
NAMES = ["main.js", "util.js", "app.py", "README.md", "debug.log", "package.json", "app.jar", "run.sh", ".env", "LICENSE"]
LAYOUTS = ["flat", "top", "top", "dot", "dot", "implied", "rootfs", "absolute", "twice", "long", "nothing"]
PACKINGS = ["", "gzip", "gzip", "gnu:gzip", "ustar:bzip2", "xz", "gnu:zstd", "global:gzip", "members", "lzma", "gzip:gzip"]
PACKINGS += ["unended", "unended:gzip", "gzip:padded", "gzip:signed", "signed", "padded:xz", "bzip2:padded", "cut"]
OWNERS = ["1000", "1000:2000", "nobody", "nobody:nogroup", "root:root", "app", "app:staff", "1000:nogroup", "node:node"]
OWNERS += ["nobody:0", "${OWNER:-33}"]
MODES = ["755", "0644", "600", "777", "4755", "2775", "+x", "u=rwX,go=rX", "g+w", "a-w", "${MODE:-750}"]
ADD_USER = "RUN echo app:x:1001:1002::/home/app:/bin/sh >>/etc/passwd && echo staff:x:50:app >>/etc/group"
PREPARATIONS = [
    "mkdir -p /app/src && chown -R 5:6 /app && chmod 750 /app /app/src",
    "mkdir -p /opt/real && ln -s /opt/real /app",
    "mkdir -p /srv && chgrp 50 /srv && chmod 2775 /srv",
    "mkdir -p /usr/lib && ln -s usr/lib /lib",
    "ln -s ../data/new /opt",
    "rm -r /var/www && mkdir /var/www && echo new >/var/www/new",
    "rm /var/www/index.html /bin/vi",
    "mkdir -p /data && echo x >/data/a && ln -f /data/a /data/b && touch -d @1234567 /data/a /data",
    "mkfifo /tmp/pipe && chmod 4711 /tmp/pipe && chown 7 /var/www/index.html",
    "mv /var/www /var/site",
    "chmod 700 /root && echo x >/root/.profile",
]


class Case:
    """One scenario. Its methods without arguments return instructions."""

    def __init__(self, seed):
        self.seed, self.random = seed, random.Random(seed)
        self.entries, self.commands, self.options, self.stages, self.count = {}, [], [], [], 0
        self.cache_sources = {}

    def pick(self, *choices):
        return self.random.choice(choices)

    def chance(self, percent):
        return self.random.random() * 100 < percent

    def some(self, make, least, most):
        return [make() for _ in range(self.random.randint(least, most))]

    def maybe(self, percent, *choices):
        return [self.pick(*choices)] if self.chance(percent) else []

    def unique(self, prefix):
        self.count += 1
        return f"{prefix}{self.count}"

    def option(self, text):
        if text not in self.options:
            self.options.append(text)

    # The context

    def fill_context(self, size):
        directories = ["", "", *self.random.sample(DIRECTORIES, 4)]
        for directory in filter(None, directories):
            self.entries[directory + "/"] = self.pick("", "", "", ":700", ":775:owner=1000", ":2755", ":xattr")
        for _ in range(size):
            options = self.pick(*[""] * 6, ":755", ":600", ":664:owner=1000", ":4755", ":755:capability", ":xattr", ":empty")
            self.entries[os.path.join(self.pick(*directories), self.pick(*NAMES))] = options
        files = self.files()
        for name in self.random.sample(["current", "src/link.js", "latest.md", "config/copy"], self.pick(0, 0, 1, 2)):
            target = self.pick(*files, *files, *filter(None, directories), "nowhere")
            relative = os.path.relpath(f"/{target}", "/" + os.path.dirname(name))
            hard = [f":same={target}"] * 2 if target in files else []
            self.entries[name] = self.pick(f":to={relative}", f":to={relative}", f":to=/{target}", *hard)

    def files(self):
        return [path for path in self.entries if not path.endswith("/")]

    def directory(self):
        return self.pick(*(path[:-1] for path in self.entries if path.endswith("/")))

    def pattern(self):
        file, directory = self.pick(*self.files()), self.directory()
        name, suffix = os.path.basename(file), os.path.splitext(file)[1] or ".md"
        return self.pick(
            *[file, name, f"/{file}", f"**/{name}", f"*/{name}", f"*{suffix}", f"**/*{suffix}", f"**{suffix}", ".*"],
            *[directory, directory, f"{directory}/", f"./{directory}", f"{directory}/*", f"{directory}/**"],
            *[f"**/{os.path.basename(directory)}", f"**/{os.path.basename(directory)}/**", f"{directory}/**/*{suffix}"],
            *[f"{directory}/*{suffix}", f"{name[:2]}*", f"[a-m]*{suffix}", os.path.dirname(file) or "*/*"],
        )

    def ignore_file(self):
        lines = self.maybe(45, "*", "*", "**", "**/*")
        exceptions = 70 if lines else 35
        lines += self.some(lambda: "!" * self.chance(exceptions) + self.pattern(), 2, 5)
        return self.maybe(20, "# Comment", "") + lines

    # COPY and ADD

    def source(self):
        file, directory = self.pick(*self.files()), self.directory()
        if self.chance(3):
            return self.pick("missing", "missing/*.jar", f"{file}/", f"{directory}/*.none", f"{file}/x")
        suffix = os.path.splitext(file)[1]
        return self.pick(
            *[file, file, f"./{file}", f"/{file}", f"../{file}", ".", ".", "./", "*", f"{file}*", "optional*"],
            *[directory, directory, f"{directory}/", f"{directory}/.", f"{directory}/*", f"{directory}*", "*/"],
            *[f"*{suffix}", os.path.join(os.path.dirname(file), f"*{suffix}"), f"*/*{suffix}", f"**/*{suffix}"],
            f"{file[:-1]}[{file[-1]}]",
        )

    def destination(self):
        new = self.unique("/out")
        return self.pick(
            *[new, new, f"{new}/", f"{new}/", f"{new}/a/b", f"{new}/a/b/", f"{new}/.", f".{new}/", f"..{new}"],
            *[".", "./", "/app", "/app/", "/srv/site/", "/opt/", "/tmp/", "/usr/bin", "/lib/", "/var/www/", "/root/.ssh/"],
            "${DEST:-/dest}/",
        )

    def copy_flags(self):
        flags = [f"--chown={owner}" for owner in self.maybe(25, *OWNERS)]
        flags += [f"--chmod={mode}" for mode in self.maybe(20, *MODES)]
        # What `--link --chown` does to existing directories depends on Docker's image store.
        if not any("chown" in flag for flag in flags):
            flags += self.maybe(15, "--link")
        return flags

    def copy(self):
        flags, words = self.copy_flags(), [*self.some(self.source, 1, self.pick(1, 1, 3)), self.destination()]
        # Unlike BuildKit, orc applies `--exclude` to the files that a wildcard matches.
        if self.chance(30) and not any(char in word for word in words for char in "*["):
            flags += self.some(lambda: f"--exclude={'!' * self.chance(20)}{self.pattern().lstrip('/')}", 1, 3)
        if len(words) > 2 and self.chance(90):
            words[-1] = words[-1].rstrip("/") + "/"
        if self.chance(10):
            words = ["[" + ", ".join(f'"{word}"' for word in words) + "]"]
        return " ".join([self.pick("COPY", "COPY", "COPY", "ADD"), *flags, *words])

    def copy_from(self):
        if self.chance(15):
            self.option("--build-context extra=.")
            return " ".join(["COPY", "--from=extra", *self.copy_flags(), self.source(), self.destination()])
        if self.chance(15):
            source = self.pick("/etc/passwd", "/var/www", "etc/gr*", "/var/*/*.html", "/tmp", "/none*")
            return " ".join(["COPY", f"--from={BASE}", *self.copy_flags(), source, self.destination()])
        index = self.random.randrange(len(self.stages))
        stage = self.pick(self.stages[index], self.stages[index].upper(), index)
        source = self.pick("/work/", "work/", "/alias/") + self.source().removeprefix("../")
        return " ".join(["COPY", f"--from={stage}", *self.copy_flags(), source, self.destination()])

    def add_archive(self):
        name = self.unique("vendor/pkg") + self.pick(".tar", ".tar.gz", ".tgz", ".tar.xz", ".bin")
        contents = f":tar={self.pick(*LAYOUTS)}" if self.chance(92) else ""
        self.entries[name] = f"{contents}:{self.pick(*PACKINGS) if contents else 'gzip'}".rstrip(":")
        flags = self.copy_flags() + self.maybe(12, "--unpack=false", "--unpack=true")
        source = self.pick(name, name, name, name[:11] + "*", "vendor", f"{name} {self.pick(*self.files())}")
        if self.chance(20):
            self.commands.append(f"{FILES} serve")
            source = f"http://127.0.0.1:8000/{self.seed}/{name}{self.pick('', '?version=1')}"
            flags += [] if any("unpack" in flag for flag in flags) else self.maybe(40, "--unpack=true")
        return " ".join(["ADD", *flags, source, self.pick("/", self.destination(), self.destination())])

    def heredoc(self):
        quote, dash, new = self.pick("", "", '"', "'"), self.pick("", "-"), self.unique("/tmp/doc")
        start, text = f"<<{dash}{quote}EOF{quote}", self.pick("$A ${B:-none} '$A'", "\\$A \\\\ \\n", '"a  b" # c', "a \\\nb")
        return self.pick(
            " ".join(["COPY", *self.copy_flags(), start, f"{self.destination()}\n\t{text}\n\nEOF"]),
            f"COPY <<one <<two {new}/\n{text}\none\n{self.seed}\ntwo",
            f"RUN {start}\n\techo {text} >{new}\n\tfalse\n\techo $0 >>{new}\nEOF",
            f"RUN {start}\n#!/bin/sh -e\n\techo $0 {text} >{new}\nEOF",
            f"RUN cat {start} >{new} && cat <<MORE >>{new}\n\t{text}\nEOF\n$A\nMORE",
        )

    # RUN

    def observe(self, script, flags=""):
        return f"RUN {flags}({script}) >{self.unique('/tmp/seen')} 2>&1 || true"

    def prepare(self):
        return f"RUN ({self.pick(*PREPARATIONS)}) 2>/dev/null || true"

    def run(self):
        new = self.unique("/tmp/seen")
        return self.pick(
            self.observe("id; pwd; umask; stat -c '%a %u:%g' .; touch made"),
            self.observe("env | sort | grep -v -e ^PATH=/usr/local/sbin -e ^SHLVL -e ^OTEL_ -e ^TRACE"),
            f'RUN ["sh", "-c", "echo \\"$0 $A\\" >{new}", "$A"]',
            f"RUN echo one \\\n  # comment\n\n  two >{new}",
            self.observe("ls /sys/class/net | grep -c eth", "--network=none "),
        )

    def cache_mount(self):
        target = f"/cache/{self.seed}{self.pick('a', 'a', 'b')}"
        options = self.maybe(35, f"id={self.seed}", f"id={self.seed}", f"id={target}")
        options += self.maybe(25, "sharing=locked", "sharing=locked", "sharing=private", "sharing=shared")
        # Whether dockerd's umask applies to the mode depends on its version.
        options += self.maybe(30, "uid=1000", "uid=1000,gid=1000", "uid=0", "mode=0700", "gid=50,mode=0750")
        options += self.maybe(5, "ro")
        if self.stages and self.chance(35):
            # One source for each stage: in BuildKit, a cache shares files with that of a directory inside it.
            stage = self.pick(*self.stages)
            options += [f"from={stage},source=/work/{self.cache_sources.setdefault(stage, self.pick('', self.directory()))}"]
        return target, ["type=cache", *options]

    def mount(self):
        target = self.pick(self.unique("/mnt/m"), self.unique("/mnt/m"), self.unique("/var/www/m"), "/root", "rel")
        kind = self.pick("bind", "bind", "cache", "cache", "cache", "tmpfs", "secret", "ssh")
        if kind == "cache":
            return self.cache_mount()
        options = [f"type={kind}"]
        if kind == "bind":
            source = self.pick(".", self.directory(), self.directory(), self.pick(*self.files()))
            target = target if source not in self.files() else self.unique("/mnt/f")
            stage = f"from={self.pick(*self.stages)},source=/work/" if self.stages and self.chance(40) else "src="
            options += [stage + source, *self.maybe(35, "rw")]
        elif kind == "tmpfs":
            options += self.maybe(40, "size=1m", "ro")
        elif kind == "secret":
            target = self.unique(self.pick("/run/secrets/s", "/etc/s", "/home/app/.s"))
            options += [f"id={self.pick('token', 'token', 'absent')}", *self.maybe(40, "uid=1000", "mode=0444", "env=TOKEN")]
            self.option("--secret id=token,src=../token")
        else:
            target = self.unique("/run/agent")
        return target, options

    def run_with_mounts(self, mount=None):
        mounts = dict(self.some(mount or self.mount, 1, 2))
        flags = "".join(f"--mount={','.join(options)},target={target} " for target, options in mounts.items())
        change = self.pick(*[f"touch $m/{self.unique('t')}"] * 4, "chown 9 $m", "rm -rf $m/* $m/.[a-z]*")
        script = f"for m in {' '.join(mounts)}; do find $m -maxdepth 2 | sort | xargs -r stat -c '%n %A %u:%g'; {change}; done"
        return self.observe(f"{script}; echo ${{TOKEN-unset}} ${{SSH_AUTH_SOCK-unset}}", flags)

    # The configuration

    def value(self):
        return self.pick(
            *["1", "two", '"a b"', "'$A'", "$A", "${B}x", '"${A:-d e}"', "${B:+set}", "${C-unset}", "a\\ b", '""', "\\$A"],
            *["${A#t}", "${A%%o*}", "${A/w/W}", "$PATH:/x", '"q\\"q"', "$TARGETOS", "é", "a=b", "${A:-${B:-z}}"],
        )

    def variable(self):
        name = self.pick("A", "A", "B", "C")
        if self.chance(20):
            self.option(f"--build-arg {self.pick(f'{name}=given', f'{name}=', 'http_proxy=http://127.0.0.1:9')}")
        return self.pick(
            *[f"ARG {name}", f"ARG {name}={self.value()}", f"ARG A={self.value()} B", "ARG TARGETOS", "ARG DEST=/given"],
            *[f"ENV {name}={self.value()}", f"ENV {name} {self.value()} more", f"ENV A={self.value()} \\\n  B=$A"],
            *["ENV OWNER=nobody MODE=640", "ENV PATH=/app/bin:$PATH", "ENV HOME=/app"],
        )

    def command(self):
        return self.pick('["run", "$A"]', "run $A 'b c'", "[]", '[ "a" ]', "['single']", '[""]')

    def setting(self):
        return self.pick(
            *[f"CMD {self.command()}", f"ENTRYPOINT {self.command()}", f"cmd {self.command()}", "MAINTAINER A B <a@b>"],
            f"LABEL {self.pick('a', 'org.x.y', chr(34) + 'a b' + chr(34), 'k$A')}={self.value()} b={self.value()}",
            "EXPOSE " + self.pick("80", "80/tcp 53/UDP", "8000-8002", "${PORT:-8080}", "8080:80", '"443"', "$NONE 1", "0"),
            "VOLUME " + self.pick("/data", '["/data", "/var/www"]', "/a /b/", "data", "/v$A", "['/x']", "[/y]"),
            "STOPSIGNAL " + self.pick("SIGQUIT", "9", "term", "${SIGNAL:-SIGINT}", "SIGRTMIN+3"),
            "HEALTHCHECK " + self.pick("NONE", "CMD true || exit 1", '--interval=1m30s --retries=2 CMD ["a", "$A"]'),
            "HEALTHCHECK --timeout=500ms --start-period=0s --start-interval=2s \\\n  CMD check $A",
            "SHELL " + self.pick('["/bin/ash", "-c"]', '["/bin/sh", "-eu", "-c"]', '["env", "S=1", "sh", "-c"]'),
            "ONBUILD " + self.pick("ENV LATER=$A", "COPY . /later/", "RUN id >/tmp/later", "WORKDIR later", "ARG A=later"),
        )

    def workdir(self):
        path = self.pick("/app", "/app/", "app", "/srv/site/www", "..", "/home/app/x", "/w$A", '"/a b"', "/", "/opt", "/tmp")
        if self.chance(40):
            user = self.pick("1000", "1000:2000", "nobody", "app", "app:staff", "nobody:50", "root")
            return f"USER {user}\nWORKDIR {path}\n{self.run()}\nUSER {self.pick('root', '0', '0:0', user)}"
        if self.chance(15):
            return f"USER {self.pick('later', 'nobody:later')}\nWORKDIR {path}\nUSER root"
        if self.chance(15):
            gone = self.unique("/gone")
            return f"WORKDIR {gone}/a\nUSER 0\nRUN rm -r {gone}\nUSER {self.pick('nobody', '7')}\n{self.run()}\nUSER 0"
        return f"WORKDIR {path}"

    # The scenario

    def dockerfile(self, theme):
        makers = {
            "ignore": [self.copy],
            "copy": [self.copy] * 5 + [self.prepare, self.workdir, self.heredoc],
            "stages": [self.copy_from] * 4 + [self.prepare, self.workdir, self.variable, self.setting],
            "archives": [self.add_archive] * 4 + [self.prepare, self.workdir],
            "mounts": [self.run_with_mounts] * 4 + [self.workdir],
            "caches": [lambda: self.run_with_mounts(self.cache_mount)],
            "settings": [self.setting] * 4 + [self.variable] * 4 + [self.run, self.run, self.heredoc, self.workdir],
        }[theme]
        lines = self.maybe(30, "ARG A=global", "ARG A=two B", f"ARG IMAGE={BASE}")
        if theme == "stages" or (theme in ("mounts", "caches") and self.chance(50)):
            for name in ["deps", "build"][: self.pick(1, 1, 2)]:
                lines += [f"FROM {BASE} AS {name}", f"COPY {self.pick('', '--chown=7:8 ')}. /work"]
                lines += [f"RUN ln -s work /alias && echo {name} >/work/{name}", *self.maybe(30, self.setting())]
                if self.chance(30):
                    self.entries["tools.tar"] = f":tar={self.pick('top', 'rootfs')}"
                    lines.append("ADD tools.tar /work/")
                self.stages.append(name)
        if theme in ("copy", "archives", "ignore") and self.chance(15):
            makers = [maker for maker in makers if maker in (self.copy, self.add_archive)]
            return [*lines, "FROM scratch", "WORKDIR /app", *self.some(lambda: self.pick(*makers)(), 1, 3)]
        lines.append(f"FROM ${{IMAGE:-{BASE}}} AS main")
        if theme == "ignore":
            return [*lines, self.pick("COPY . /all", "COPY . /all", self.copy()), *self.maybe(30, self.copy())]
        lines += [ADD_USER] if theme != "settings" or self.chance(80) else []
        lines += self.some(self.prepare, 0, 2) if theme in ("copy", "archives", "stages") else []
        lines += self.some(lambda: self.pick(*makers)(), *((6, 12) if theme == "settings" else (2, 4)))
        if theme == "settings" and self.chance(50):
            for option in self.maybe(25, "--target main", "--label a=given"):
                self.option(option)
            lines += ["FROM main", *self.some(lambda: self.pick(*makers)(), 1, 4)]
        return lines

    def build(self):
        build = " ".join(["docker build -q", *self.options])
        if self.chance(12):
            return f"{build} -o type=tar,dest=../out.tar . >/dev/null && {FILES} export <../out.tar"
        if self.chance(8):
            return f"rm -rf ../out; {build} -o ../out . >/dev/null && {FILES} export ../out"
        return f"{build} -t built . >/dev/null && docker save built | {FILES} image"

    def scenario(self):
        themes = ["ignore", "copy", "archives", "settings", "stages", "mounts", "ignore", "copy", "caches"]
        theme = themes[self.seed % len(themes)]
        self.fill_context({"ignore": 14, "copy": 8, "stages": 7}.get(theme, 3))
        texts = {"../Dockerfile": self.dockerfile(theme)}
        self.option("-f ../Dockerfile")
        if theme == "ignore" or self.chance(8):
            texts[self.pick(*[".dockerignore"] * 5, "../Dockerfile.dockerignore")] = self.ignore_file()
        lines = [f"=== Seed {self.seed}: {theme}", f"$ mkdir {self.seed} && cd {self.seed}"]
        for name, text in texts.items():
            lines += [f"--- {name}", *text]
        words = [path + options for path, options in self.entries.items()]
        words += ["../token"] if any("--secret" in option for option in self.options) else []
        commands = [f"{FILES} make {shlex.join(words)}", *sorted(set(self.commands))]
        if ".dockerignore" in texts:
            commands.append("touch -d @1000000000 .dockerignore")
        commands.append(self.build())
        if theme in ("caches", "copy", "mounts") and self.chance(30) and ":same=" not in commands[0]:
            file = self.pick(*(path for path in self.files() if ":to=" not in self.entries[path]))
            # If an ID has caches with several owners or sources, BuildKit's `--no-cache` empties only some.
            if theme == "caches" and not re.search("uid=|mode=|from=", "".join(texts["../Dockerfile"])):
                self.option(self.pick("--no-cache", "--no-cache-filter main"))
            else:
                # In BuildKit's copy of the context, the directory of a changed file gets a new time.
                change = self.pick(f"chmod 640 {file}", f"echo more >>{file}")
                commands.append(f"{change}; touch {os.path.dirname(file) or '.'}")
            commands.append(self.build())
        return "\n".join(lines + [f"$ {command}" for command in commands]) + "\n"


def main():
    if len(sys.argv) != 3 or not all(map(str.isdigit, sys.argv[1:])):
        sys.exit(__doc__)
    first, count = map(int, sys.argv[1:])
    print(f"# Generated by `tests/compat/generate/builds.py {first} {count}`.")
    print("\n".join(Case(seed).scenario() for seed in range(first, first + count)), end="")


if __name__ == "__main__":
    main()
