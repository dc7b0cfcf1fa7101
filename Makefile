# Everything a person or a machine does with this project. Two commands do all the set-up:
# `make demo` shows it, `make test` proves it. Both want root and a Debian with Rust.

CARGO ?= cargo
# All test targets build with this and with the same features, so that nothing is compiled twice.
LINTED = RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/tests/clippy.sh
E2E = $(LINTED) $(CARGO) test --workspace --all-features --locked --test orc --
# What building and testing need beyond Rust; `deps` installs only what is missing.
BUILD_PACKAGES = gcc libc6-dev
DEMO_PACKAGES = $(BUILD_PACKAGES) busybox-static mmdebstrap curl
# libFuzzer is C++.
FUZZ_PACKAGES = $(BUILD_PACKAGES) g++
TEST_PACKAGES = $(DEMO_PACKAGES) docker-registry git iproute2 iptables nftables openssl python3 python3-kubernetes skopeo strace ufw tinyproxy-bin
# Backups of volumes are compared by these.
TEST_PACKAGES += acl attr restic
# The completion scripts and man pages are tested in the real programs.
TEST_PACKAGES += dnsmasq-base fish man-db zsh
# The scenarios of tests/compat use it.
TEST_PACKAGES += jq
# The StatefulSet test uses psql.
TEST_PACKAGES += postgresql-client
# The dashboard's tests run in a browser, and Prometheus scrapes the metrics.
TEST_PACKAGES += chromium fonts-dejavu-core
# The ACME server of the tests of routes.
TEST_PACKAGES += knot-dnsutils pebble procps
# Both ends of a GRPCRoute.
TEST_PACKAGES += python3-grpcio
# Rootless daemons, and other OCI runtimes.
TEST_PACKAGES += crun passt runc runsc uidmap
# tests/install.sh builds and installs packages. shasum is part of perl.
TEST_PACKAGES += $(DIST_PACKAGES) perl unzip
# The seccomp tables are compared with these kernel headers.
UNIT_PACKAGES = linux-libc-dev-amd64-cross linux-libc-dev-arm64-cross linux-libc-dev-armhf-cross
WEB = src/client/dashboard/web

export DEBIAN_FRONTEND = noninteractive
install = @missing=; for package in $(1); do \
		dpkg-query --show --showformat '$${Status}' $$package 2>/dev/null | grep -q 'install ok installed' || missing="$$missing $$package"; \
	done; \
	[ -z "$$missing" ] || { echo "installing$$missing"; apt-get update -qq && apt-get install -y -qq --no-install-recommends $$missing >/dev/null; }

.PHONY: all dist cross clients release dashboard web-check demo test test-setup all-targets doc doc-check quick format check unit e2e compat firewalld corpus fuzz soak backups apps guides upgrade sim vm vm-arm64 bench deny deps-demo deps-unit deps-test deps-bench docker-client knot kubectl prometheus sshd images app-images clean

all: ## Builds orc in release mode: target/release/orc
	$(call install,$(BUILD_PACKAGES))
	$(CARGO) build --release --locked --bin orc

# The binary that `dist` packages, `vm` tests and `bench` measures. ORC=target/debug/orc skips the release build.
ORC = target/dist/orc

HOST_TARGET := $(shell MAKEFLAGS= rustc --print host-tuple)
TARGET = $(HOST_TARGET)
PROFILE = release
ARM64 = aarch64-unknown-linux-gnu
RELEASE_TARGETS = x86_64-unknown-linux-gnu $(ARM64) aarch64-apple-darwin x86_64-apple-darwin x86_64-pc-windows-gnu
PACKAGES_x86_64-unknown-linux-gnu = gcc-x86-64-linux-gnu libc6-dev-amd64-cross
PACKAGES_$(ARM64) = gcc-aarch64-linux-gnu libc6-dev-arm64-cross
PACKAGES_x86_64-pc-windows-gnu = gcc-mingw-w64-x86-64-win32
DIST_PACKAGES = rpm zip

# The argument of these is a target. The second binary runs on this host, and has the same commands.
dist_directory = target/dist$(addprefix /,$(filter-out $(HOST_TARGET),$(1)))
dist_binary = $(if $(filter $(HOST_TARGET),$(1)),$(ORC),target/dist/$(1)/orc$(if $(findstring windows,$(1)),.exe))
host_binary = $(if $(findstring linux,$(1)),$(ORC),target/dist/client/orc)
package = packaging/dist.sh $(call dist_binary,$(1)) $(2) $(1) $(call host_binary,$(1))

dist: $(call dist_binary,$(TARGET)) $(call host_binary,$(TARGET)) ## Builds the binary and packages of TARGET: target/dist for this host, otherwise target/dist/TARGET
	$(call install,$(DIST_PACKAGES))
	$(call package,$(TARGET),$(call dist_directory,$(TARGET)))

cross: $(foreach target,$(filter-out $(HOST_TARGET),$(RELEASE_TARGETS)) client,$(call dist_binary,$(target))) ## Builds for all other targets, and the client-only build for this host
	$(call install,wine wine64)

clients: deps-test images target/dist/client/orc target/dist/x86_64-pc-windows-gnu/orc.exe ## Tests the client-only build for Linux, and the Windows client under Wine
	$(call install,socat wine wine64)
	ORC_CLIENT=$(CURDIR)/target/dist/client ORC_WINDOWS=$(CURDIR)/target/dist/x86_64-pc-windows-gnu/orc.exe \
		$(E2E) --include-ignored e2e::clients e2e::remote e2e::project::remote_files

release: $(ORC) cross ## Builds the packages of all targets, with install.sh and SHA256SUMS: target/dist/release
	$(call install,$(DIST_PACKAGES))
	rm -rf target/dist/release
	$(foreach target,$(RELEASE_TARGETS),$(call package,$(target),target/dist/release) >/dev/null &&) cat target/dist/release/SHA256SUMS

.PHONY: FORCE
target/dist/orc: FORCE
	$(call install,$(BUILD_PACKAGES))
	binary=$$(packaging/build.sh $(HOST_TARGET) $(PROFILE)) && install -D --preserve-timestamps $$binary $@

# The stem is TARGET/FILE.
target/dist/%: FORCE
	$(call install,$(BUILD_PACKAGES) $(PACKAGES_$(*D)))
	binary=$$(packaging/build.sh $(*D) $(PROFILE)) && install -D --preserve-timestamps $$binary $@

target/dist/aarch64-apple-darwin/orc target/dist/x86_64-apple-darwin/orc: target/zig/bin/cargo-zigbuild

target/zig/bin/cargo-zigbuild:
	$(call install,python3-venv)
	python3 -m venv target/zig
	target/zig/bin/pip install --quiet --disable-pip-version-check cargo-zigbuild==0.24.1 ziglang==0.15.2

deps-demo:
	$(call install,$(DEMO_PACKAGES))

deps-unit:
	$(call install,$(UNIT_PACKAGES))

deps-test: deps-unit $(WEB)/node_modules target/python/clients
	$(call install,$(TEST_PACKAGES))
	@command -v prometheus >/dev/null || $(MAKE) --no-print-directory prometheus
	@command -v docker >/dev/null || $(MAKE) --no-print-directory docker-client
	@command -v knotd >/dev/null || $(MAKE) --no-print-directory knot
	@command -v kubectl >/dev/null || $(MAKE) --no-print-directory kubectl

# Not part of `test`: where systemd runs, installing firewalld turns it on for the whole machine.
firewalld: deps-test images
	@command -v firewalld >/dev/null || [ ! -d /run/systemd/system ] || { echo "install firewalld first; it will filter this machine's traffic"; exit 1; }
	$(call install,dbus-daemon firewalld)
	$(E2E) --ignored e2e::firewall::firewalld

# The tests want Docker's command line only: in runlevel 1 no package starts its daemon.
docker-client:
	apt-get update -qq && RUNLEVEL=1 apt-get install -y -qq --no-install-recommends docker.io >/dev/null

# Debian's may be old: the tests are written for 1.32.
kubectl:
	apt-get update -qq && apt-get install -y -qq --no-install-recommends kubernetes-client >/dev/null

# In runlevel 1, the package does not start its service.
knot prometheus:
	apt-get update -qq && RUNLEVEL=1 apt-get install -y -qq --no-install-recommends $@ >/dev/null

$(WEB)/node_modules: $(WEB)/package-lock.json
	@command -v npm >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends npm >/dev/null; }
	cd $(WEB) && npm ci --no-audit --no-fund
	@touch $@

dashboard: $(WEB)/node_modules ## Formats the dashboard's source and rebuilds its bundle, which is committed
	cd $(WEB) && npm run --silent format && npm run --silent build

web-check: $(WEB)/node_modules
	cd $(WEB) && npm run --silent check

images: ## Makes the example images' root file systems: target/images/*.tar
	@images/build.sh

app-images: images ## Makes images with PostgreSQL, nginx and Flask: target/vm/images/*.tar
	@tests/vm/app/images.sh target/vm/images

# What is built for development is ready in a third of the time.
demo: deps-demo ## Runs compose-examples/counter and visits on this machine, and moves counter from one host to a cluster
	$(MAKE) --no-print-directory --jobs=2 images target/debug/orc
	@compose-examples/demo.sh

.PHONY: target/debug/orc
target/debug/orc:
	$(CARGO) build --locked --bin orc

test: ## Lints and all tests, as CI runs them
	$(call install,$(BUILD_PACKAGES) $(UNIT_PACKAGES) git)
	$(MAKE) --no-print-directory --jobs=2 test-setup all-targets
	$(LINTED) CARGO=$(CARGO) tests/run.sh

# These wait for downloads or use one core, so they run beside the build. Only one may run apt at a time.
test-setup:
	for step in format deps-test web-check app-images; do \
		$(MAKE) --no-print-directory $$step || exit; \
	done

all-targets:
	$(LINTED) $(CARGO) build --workspace --all-targets --all-features --locked

doc: ## The documentation of the crates: target/doc
	RUSTDOCFLAGS='-D warnings' $(CARGO) doc --workspace --all-features --locked --no-deps --document-private-items

# The same warnings as `doc`, in a fraction of the time after `all-targets`.
doc-check:
	$(LINTED) RUSTDOC=$(CURDIR)/tests/rustdoc.sh $(CARGO) test --workspace --all-features --locked --doc

quick: check unit ## Format, lints and unit tests

SCRIPTS = .ci/run tests/vm/init $(wildcard packaging/debian/p*) $(shell find benches images packaging src/client/commands tests -name '*.sh')

target/python/bin/ruff:
	$(call install,python3-venv)
	python3 -m venv target/python
	target/python/bin/pip install --quiet --disable-pip-version-check --no-compile mypy==2.5.0 ruff==0.17.8

# The clients of the Mesos and Marathon APIs.
target/python/clients: tests/e2e/platforms/requirements.txt target/python/bin/ruff
	target/python/bin/pip install --quiet --disable-pip-version-check --requirement $<
	@touch $@

format: target/python/bin/ruff
	$(call install,shellcheck)
	tests/python.sh target/python
	shellcheck $(SCRIPTS)
	$(CARGO) fmt --all --check

check: format web-check ## Format and lints
	$(CARGO) clippy --workspace --all-targets --all-features --locked -- -D warnings

unit: deps-unit ## Unit tests of all crates
	$(LINTED) $(CARGO) test --workspace --all-features --locked --lib --bins

e2e: deps-test app-images ## End-to-end tests; FILTER=NAME selects some
	$(E2E) $(FILTER)

# tests/compat/README.md describes these.
SETUPS ?= docker,engine,orc
FILES ?= $(wildcard $(addprefix tests/compat/,scenarios/*.txt scenarios/slow/*.txt clients/*.txt))

compat: deps-test images all-targets ## Compares orc with a real dockerd, Compose and buildx, and tests it with third-party clients
	tests/compat/reference.sh target/compat/root
	$(or $(CARGO_TARGET_DIR),target)/debug/compat $(SETUPS) $(FILES)

target/kube-apiserver:
	micromamba create --yes --quiet --prefix $(CURDIR)/$@ --channel conda-forge etcd kubernetes-server=1.34

.PHONY: kube-answers
kube-answers: deps-test target/kube-apiserver ## Records how a real kube-apiserver validates and defaults objects
	PATH="$(CURDIR)/target/kube-apiserver/bin:$$PATH" tests/compat/kubernetes/record.sh >target/kube-answers.txt
	mv target/kube-answers.txt tests/compat/kubernetes/answers.txt

corpus: deps-test images ## All hostile archives through all readers, and all mutated ones through three
	CORPUS=all $(CARGO) test -p orc-image --lib --locked unpack:: -- --include-ignored
	CORPUS=all $(CARGO) test -p orc --test orc --locked e2e::hostile

# Which seeds: a thousand from the first on. One alone: `SIM_SEED=n cargo test -p orc-store --lib sim::seeds`.
SIM_SEEDS ?= 1000
SIM_FIRST ?= 1

# How often the example goes up and down.
CYCLES ?= 300
# How many random sequences of deployments run.
SEEDS ?= 200

soak: deps-test app-images ## Every failpoint, 500 random kills, PostgreSQL and all examples on a cluster, hundreds of cycles of one, random deployments and network policies, a simulated year, and damage to every stored file
	CYCLES=$(CYCLES) EXAMPLES=all $(E2E) --include-ignored examples_do_the_same cycles_of_counter_leak_nothing failpoints postgres_keeps a_busy_host a_cron_job
	SEEDS=$(SEEDS) LABS=4 $(E2E) --nocapture random_sequences
	SEEDS=$(SEEDS) $(E2E) every_path_agrees
	DEPLOYS=365 DAMAGE=all $(E2E) --nocapture a_year_needs_no_repair a_damaged_file_is_recovered_or_named

target/seaweedfs:
	micromamba create --yes --quiet --prefix $(CURDIR)/$@ --channel conda-forge restic seaweedfs

backups: deps-test app-images target/seaweedfs ## Backups, standby copies and CSI volumes, with real databases, an S3 server, lost nodes and every failpoint
	PATH="$(CURDIR)/target/seaweedfs/bin:$$PATH" $(E2E) --ignored --nocapture e2e::project::data_loss

APPS ?= wordpress django etcd sentinel

apps: deps-test app-images ## Real applications through deploy, crash, drain, rollback and handover, on one host and on three nodes
	images/build.sh django etcd mariadb monitoring patroni wordpress
	APPS="$(APPS)" $(E2E) --ignored --nocapture real_applications

# The releases 0.1.0 and 0.2.0, and the one that `bench` compares with. Building them needs the repository's history.
RELEASES = 82b3be8 d4f267e2
PREVIOUS = 82b3be8

# The stem is COMMIT/target/PROFILE.
target/previous/%/orc: COMMIT = $(firstword $(subst /, ,$*))
target/previous/%/orc:
	mkdir -p target/previous/$(COMMIT)
	git archive --output target/previous/$(COMMIT).tar $(COMMIT)
	tar --extract --file target/previous/$(COMMIT).tar --directory target/previous/$(COMMIT)
	cd target/previous/$(COMMIT) && $(CARGO) build --locked --bin orc --target-dir target --profile $(subst debug,dev,$(notdir $*))

# Where systemd runs, installing the server would open this machine to logins.
sshd:
	@[ -x /usr/sbin/sshd ] || [ ! -d /run/systemd/system ] || { echo "install openssh-server first"; exit 1; }
	@[ -x /usr/sbin/sshd ] || { apt-get update -qq && RUNLEVEL=1 apt-get install -y -qq --no-install-recommends openssh-server >/dev/null; }

guides: deps-test sshd images ## Runs the commands of the three-server guide, with a real sshd and an ACME server
	$(E2E) --include-ignored e2e::manual

upgrade: deps-test sshd images $(RELEASES:%=target/previous/%/target/debug/orc) ## Upgrades a host and several labs from each earlier release, under load
	for release in $(RELEASES); do \
		ORC_PREVIOUS=$(CURDIR)/target/previous/$$release/target/debug/orc $(E2E) --include-ignored e2e::upgrade || exit; \
	done

sim: ## The cluster's store and controllers under faults, in simulated time, from more seeds than `test` tries
	SIM_SEEDS=50 $(CARGO) test -p orc-controllers --lib --profile ci --locked tests::sim::converges
	SIM_SEEDS=$(SIM_SEEDS) SIM_FIRST=$(SIM_FIRST) $(CARGO) test -p orc-store --lib --profile ci --locked sim::seeds -- --nocapture

# How long each target runs, and which. Wants the nightly toolchain and `cargo install cargo-fuzz --locked`.
FUZZ_SECONDS ?= 300
FUZZ_TARGETS ?= tar pax manifest config reference dockerfile ignore words compose protobuf spdy patch raft shim
DOCKERFILES = src/images/dockerfile/testdata/plans src/images/dockerfile/testdata/instructions

fuzz: ## Fuzzes the parsers that docs/reference/fuzzing.md lists
	$(call install,$(FUZZ_PACKAGES))
	$(CARGO) run --quiet --package orc-hostile --bin hostile-seeds --locked -- target/fuzz/seeds/tar tar
	$(CARGO) run --quiet --package orc-hostile --bin hostile-seeds --locked -- target/fuzz/seeds/pax pax
	@mkdir -p target/fuzz/seeds/compose; awk '/^=== /{close(file); file=sprintf("target/fuzz/seeds/compose/%04d", ++cases); next} \
		/^>>>/{file=""} file != "" && !/^[$$] /{print > file}' src/client/compose/testdata/config/*.txt
	@for target in $(FUZZ_TARGETS); do \
		mkdir -p target/fuzz/corpus/$$target target/fuzz/artifacts/$$target; \
		seeds=; for seed in fuzz/seeds/$$target target/fuzz/seeds/$$target; do \
			[ ! -d $$seed ] || seeds="$$seeds $$seed"; \
		done; \
		[ $$target != dockerfile ] || seeds="$$seeds $(DOCKERFILES)"; \
		$(CARGO) +nightly fuzz run --sanitizer none --target-dir target/fuzz $$target \
			target/fuzz/corpus/$$target $$seeds -- -max_total_time=$(FUZZ_SECONDS) -rss_limit_mb=2048 \
			-artifact_prefix=target/fuzz/artifacts/$$target/ -print_final_stats=1 || exit 1; \
	done

# Each stage is a script in tests/vm; tests/vm/README.md describes them.
VM_STAGES ?= runtime engine systemd isolation drivers volumes wireguard package rpm lima provision app power
VM_SUITES ?= bookworm trixie
VM_PACKAGES = apache2-utils dnsmasq-base e2fsprogs openssh-client qemu-utils xz-utils zstd

vm: deps-test images dist ## Tests the packages on Debian 12 and 13 in QEMU, with systemd, cgroup v2, ufw and dockerd
	$(call install,$(VM_PACKAGES))
	for suite in $(VM_SUITES); do \
		tests/vm/disk.sh $$suite target/vm/$$suite/base && \
		$(LINTED) ORC=$(ORC) VM_SUITE=$$suite tests/vm/run.sh $(VM_STAGES) || exit; \
	done

vm-arm64: VM_STAGES = runtime lima rpm mixed
vm-arm64: deps-demo ## Tests the arm64 packages on Debian 12 in QEMU, also as a node of an x86-64 manager
	$(call install,$(VM_PACKAGES) iproute2 python3)
	images/build.sh busybox
	$(MAKE) --no-print-directory dist TARGET=$(ARM64)
	tests/vm/disk.sh bookworm target/vm/bookworm-arm64/base arm64
	ORC=$(ORC) DIST=$(call dist_directory,$(ARM64)) VM_ARCH=arm64 tests/vm/run.sh $(VM_STAGES)

# In runlevel 1, no package starts its service.
deps-bench: deps-test
	$(call install,aardvark-dns btrfs-progs catatonit dnsperf isal netavark slirp4netns wrk)
	@command -v podman-compose >/dev/null || { apt-get update -qq && RUNLEVEL=1 apt-get install -y -qq --no-install-recommends podman podman-compose >/dev/null; }
	@command -v nginx >/dev/null || { apt-get update -qq && RUNLEVEL=1 apt-get install -y -qq --no-install-recommends nginx-light >/dev/null; }

PEERS = $(CURDIR)/target/bench/peers
PREVIOUS_RELEASE = target/previous/$(PREVIOUS)/target/release/orc
RELEASE_0_2 = target/previous/d4f267e2/target/release/orc

$(PEERS):
	micromamba create --yes --quiet --prefix $@ --channel conda-forge etcd kubernetes-server restic traefik

# With orc among the packages, the dependencies have the features of its release build.
.PHONY: target/bench/bench
target/bench/bench:
	$(CARGO) build --release --locked --package orc --package orc-bench --bin bench
	install -D $(or $(CARGO_TARGET_DIR),target)/release/bench $@

bench: deps-bench images $(PEERS) $(ORC) $(PREVIOUS_RELEASE) $(RELEASE_0_2) target/bench/bench ## Runs the benchmarks, and writes the tables of docs/reference/benchmarks.md
	PATH="$(PEERS)/bin:$$PATH" ORC_PREVIOUS=$(abspath $(PREVIOUS_RELEASE)) ORC_0_2=$(RELEASE_0_2) benches/all.sh $(ORC)

deny: ## Licences, sources, bans and security advisories of all dependencies (needs `cargo install cargo-deny`)
	$(CARGO) deny check bans licenses sources
	@if timeout 120 $(CARGO) deny fetch db; then \
		$(CARGO) deny check --disable-fetch advisories; \
	else \
		echo "SKIPPED advisories: the RustSec database is not reachable"; \
	fi

clean:
	$(CARGO) clean
