# `make help` lists the targets. Most need root and Debian with Rust, and install the packages that they use.

CARGO ?= cargo
# All test targets build with this and with the same features, so that nothing is compiled twice.
LINTED = RUSTC_WRAPPER=$(CURDIR)/tests/rustc.sh RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/tests/clippy.sh
E2E = $(LINTED) $(CARGO) test --workspace --all-features --locked --test orc --
# Debian packages. COMMAND:PACKAGE is installed only if the command is missing.
BUILD_PACKAGES = gcc libc6-dev
DEMO_PACKAGES = $(BUILD_PACKAGES) busybox-static mmdebstrap curl
# libFuzzer is C++.
FUZZ_PACKAGES = $(BUILD_PACKAGES) g++
TEST_PACKAGES = $(DEMO_PACKAGES) docker-registry git git-lfs iproute2 iptables nftables openssl python3 python3-kubernetes skopeo strace ufw tinyproxy-bin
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
# Debian's Docker CLI and kubectl may be old: the tests are written for 28 and 1.32.
TEST_PACKAGES += docker:docker.io knotd:knot kubectl:kubernetes-client prometheus:prometheus
# The seccomp tables are compared with these kernel headers.
UNIT_PACKAGES = linux-libc-dev-amd64-cross linux-libc-dev-arm64-cross linux-libc-dev-armhf-cross
WEB = src/client/dashboard/web

install = @tools/make/apt.sh $(1)
venv = @python3 -c 'import ensurepip' 2>/dev/null || tools/make/apt.sh python3-venv; python3 -m venv $(1)
conda = micromamba create --yes --quiet --prefix $(abspath $@) --channel conda-forge $(1)

# Every check that `test` does not run. Each is a target.
ALL_STAGES = workflows deny doc slow firewalld balancer guides corpus sim upgrade backups apps soak compat clients cross fuzz vm vm-arm64

.PHONY: $(ALL_STAGES) all help dist release dashboard web-check demo test all-targets test-long stages make-check doc-check
.PHONY: quick format check unit e2e bench deps-dist deps-cross deps-demo deps-unit deps-test deps-bench images app-images clean

all: needs-all ## Builds orc in release mode: target/release/orc
	$(call install,$(BUILD_PACKAGES))
	$(CARGO) build --release --locked --bin orc

help: ## Lists the targets
	@awk -F ':.* ## ' '/^[a-z0-9-]+:.* ## / { printf "%-13s %s\n", $$1, $$2 }' Makefile
	@printf '\nThe stages of test-long: %s\n' '$(ALL_STAGES)'

# A target's first prerequisite is needs-TARGET, which checks for what make cannot install.
needs-%:
	@CARGO=$(CARGO) tools/make/require.sh rust $(NEEDS)

$(addprefix needs-,test e2e slow firewalld balancer guides corpus upgrade backups apps soak compat clients vm): NEEDS += root clippy
$(addprefix needs-,demo images kube-answers vm-arm64 bench): NEEDS += root
$(addprefix needs-,workflows guides backups compat kube-answers bench): NEEDS += micromamba
needs-test: NEEDS += node
needs-test needs-format: NEEDS += rustfmt
needs-test-long: NEEDS += commit:HEAD
# With these, `quick` has no reason to call apt.
needs-check: NEEDS += cc clippy node rustfmt venv
needs-unit: NEEDS += cc clippy
needs-deny: NEEDS += cargo-deny
needs-fuzz: NEEDS += cargo-fuzz
needs-firewalld: NEEDS += service:firewalld
needs-balancer: NEEDS += service:haproxy service:keepalived
needs-guides needs-upgrade: NEEDS += service:/usr/sbin/sshd
needs-upgrade: NEEDS += $(call commits_to_build,$(RELEASE_BINARIES))
needs-dist: NEEDS += target:$(TARGET)
needs-cross needs-release: NEEDS += $(addprefix target:,$(RELEASE_TARGETS))
needs-clients: NEEDS += target:x86_64-pc-windows-gnu
needs-vm-arm64: NEEDS += target:$(ARM64)

# The binary that `dist` packages, `vm` tests and `bench` measures. ORC=target/debug/orc skips the release build.
ORC = target/dist/orc

HOST_TARGET := $(shell MAKEFLAGS= rustc --print host-tuple 2>/dev/null)
TARGET = $(HOST_TARGET)
PROFILE = release
# vm-arm64 tests the static binary, which arm64 has only with LTO.
release bench vm-arm64: PROFILE = lto
ARM64 = aarch64-unknown-linux-gnu
RELEASE_TARGETS = x86_64-unknown-linux-gnu $(ARM64) aarch64-apple-darwin x86_64-apple-darwin x86_64-pc-windows-gnu
OTHER_TARGETS = $(filter-out $(HOST_TARGET),$(RELEASE_TARGETS))
PACKAGES_x86_64-unknown-linux-gnu = gcc-x86-64-linux-gnu libc6-dev-amd64-cross
PACKAGES_$(ARM64) = gcc-aarch64-linux-gnu libc6-dev-arm64-cross
PACKAGES_x86_64-pc-windows-gnu = gcc-mingw-w64-x86-64-win32
DIST_PACKAGES = rpm zip

# The argument of these is a target. The second binary runs on this host, and has the same commands.
dist_directory = target/dist$(addprefix /,$(filter-out $(HOST_TARGET),$(1)))
dist_binary = $(if $(filter $(HOST_TARGET),$(1)),$(ORC),target/dist/$(1)/orc$(if $(findstring windows,$(1)),.exe))
host_binary = $(if $(findstring linux,$(1)),$(ORC),target/dist/client/orc)
package = packaging/dist.sh $(call dist_binary,$(1)) $(2) $(1) $(call host_binary,$(1))

deps-dist:
	$(call install,$(DIST_PACKAGES))

deps-cross:
	$(call install,$(foreach target,$(OTHER_TARGETS),$(PACKAGES_$(target))) wine wine64)

dist: needs-dist deps-dist $(call dist_binary,$(TARGET)) $(call host_binary,$(TARGET)) ## Builds the binary and packages of TARGET: target/dist for this host, otherwise target/dist/TARGET
	$(call package,$(TARGET),$(call dist_directory,$(TARGET)))

cross: needs-cross deps-cross target/zig/bin/cargo-zigbuild $(foreach target,$(OTHER_TARGETS) client,$(call dist_binary,$(target))) ## Builds for all other targets, and the client-only build for this host

clients: needs-clients deps-test images target/dist/client/orc target/dist/x86_64-pc-windows-gnu/orc.exe ## Tests the client-only build for Linux, and the Windows client under Wine
	$(call install,socat wine wine64)
	ORC_CLIENT=$(CURDIR)/target/dist/client ORC_WINDOWS=$(CURDIR)/target/dist/x86_64-pc-windows-gnu/orc.exe \
		$(E2E) --include-ignored e2e::clients e2e::remote e2e::project::remote_files

release: needs-release deps-dist cross $(ORC) ## Builds the packages of all targets, with install.sh and SHA256SUMS: target/dist/release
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
	$(call venv,target/zig)
	target/zig/bin/pip install --quiet --disable-pip-version-check cargo-zigbuild==0.24.1 ziglang==0.15.2

deps-demo:
	$(call install,$(DEMO_PACKAGES))

deps-unit:
	$(call install,$(UNIT_PACKAGES))

deps-test: deps-unit $(WEB)/node_modules target/python/clients
	$(call install,$(TEST_PACKAGES))

# Not part of `test`: where systemd runs, installing firewalld turns it on for the whole machine.
firewalld: needs-firewalld deps-test images ## Tests published ports with firewalld
	$(call install,dbus-daemon firewalld)
	$(E2E) --ignored e2e::firewall::firewalld

# Not part of `test`, for the same reason.
balancer: needs-balancer deps-test images ## Tests HAProxy and keepalived in front of the managers
	$(call install,haproxy keepalived)
	$(E2E) --ignored e2e::cluster::promises::balancer

$(WEB)/node_modules: $(WEB)/package-lock.json
	@tools/make/require.sh node
	cd $(WEB) && npm ci --no-audit --no-fund
	@touch $@

dashboard: $(WEB)/node_modules ## Formats the dashboard's source and rebuilds its bundle, which is committed
	cd $(WEB) && npm run --silent format && npm run --silent build

web-check: $(WEB)/node_modules
	cd $(WEB) && npm run --silent check

images: needs-images deps-demo ## Builds the root file systems of the example images: target/images/*.tar
	@images/build.sh

app-images: images ## Builds images with PostgreSQL, nginx and Flask: target/vm/images/*.tar
	@tests/vm/app/images.sh target/vm/images

# The debug build is ready sooner.
demo: needs-demo deps-demo ## Runs compose-examples/counter and visits on this machine, and moves counter from one host to a cluster
	$(MAKE) --no-print-directory --jobs=2 images target/debug/orc
	@compose-examples/demo.sh

.PHONY: target/debug/orc
target/debug/orc:
	$(CARGO) build --locked --bin orc

test: needs-test ## Runs the lints and tests that CI runs
	$(call install,$(BUILD_PACKAGES) $(UNIT_PACKAGES) git)
	$(LINTED) CARGO=$(CARGO) tests/run.sh

all-targets:
	$(LINTED) $(CARGO) build --workspace --all-targets --all-features --locked

test-long: export OVERRIDES = $(strip $(foreach name,$(sort $(filter-out STAGES,$(.VARIABLES))),$(if $(filter command,$(origin $(name))),$(name)=$($(name)))))
test-long: needs-test-long ## Runs all other checks as stages, except those that have passed; STAGES="A B" selects some
	@tools/make/stages.sh '$(ALL_STAGES)' $(STAGES)

stages:
	@echo $(ALL_STAGES)

# Part of `test`. It builds nothing after `all-targets`.
make-check:
	tools/make/tests/scripts.sh
	@mkdir -p target
	$(LINTED) $(CARGO) test --workspace --all-features --locked --tests --no-run --quiet --message-format=json-render-diagnostics >target/test-binaries.json
	python3 tools/make/tests/filters.py $(ALL_STAGES) <target/test-binaries.json

target/actionlint:
	$(call conda,actionlint=1.7.12)

workflows: needs-workflows target/actionlint target/python/bin/shellcheck ## Checks the GitHub workflows with actionlint
	target/actionlint/bin/actionlint -shellcheck target/python/bin/shellcheck .github/workflows/*.yml

doc: needs-doc ## Builds the documentation of the crates: target/doc
	RUSTDOCFLAGS='-D warnings' $(CARGO) doc --workspace --all-features --locked --no-deps --document-private-items

# The same warnings as `doc`, in a fraction of the time after `all-targets`.
doc-check:
	$(LINTED) RUSTDOC=$(CURDIR)/tests/rustdoc.sh $(CARGO) test --workspace --all-features --locked --doc

quick: check unit ## Runs `check` and `unit`; needs neither root nor apt

SCRIPTS = .ci/run tests/vm/init $(wildcard packaging/debian/p*) $(shell find benches images packaging src/client/commands tests tools -name '*.sh')

target/python/bin/shellcheck: tests/requirements.txt
	$(call venv,target/python)
	target/python/bin/pip install --quiet --disable-pip-version-check --no-compile --requirement $<
	@touch $@

# The clients of the Mesos and Marathon APIs.
target/python/clients: tests/e2e/platforms/requirements.txt target/python/bin/shellcheck
	target/python/bin/pip install --quiet --disable-pip-version-check --requirement $<
	@touch $@

format: needs-format target/python/bin/shellcheck
	tests/python.sh target/python
	target/python/bin/shellcheck $(SCRIPTS)
	$(CARGO) fmt --all --check

check: needs-check format web-check ## Checks formatting and runs the linters
	$(CARGO) clippy --workspace --all-targets --all-features --locked -- -D warnings

unit: export SKIP_LOG = $(CURDIR)/target/unit-skipped.log
unit: needs-unit ## Runs the unit tests, and lists those that this user or host cannot run
	@mkdir -p target && : >$(SKIP_LOG)
	$(LINTED) $(CARGO) test --workspace --all-features --locked --lib --bins --no-fail-fast \
		--config 'target.$(HOST_TARGET).runner="tools/make/unit.sh"'
	@cat $(SKIP_LOG)

e2e: needs-e2e deps-test app-images ## Runs the end-to-end tests; FILTER=NAME selects some
	$(E2E) $(FILTER)

slow: needs-slow deps-test app-images ## Runs the end-to-end tests that take a minute or more each, which tests/slow.txt lists
	$(E2E) --include-ignored --exact $(shell grep ^e2e tests/slow.txt)

# tests/compat/README.md describes these.
SETUPS ?= docker,engine,orc
FILES ?= $(wildcard $(addprefix tests/compat/,scenarios/*.txt scenarios/slow/*.txt clients/*.txt automation/*.txt))

# The generators to run, unless FILES selects scenarios, and their first seed and number of cases.
GENERATORS ?= $(if $(and $(FILES),$(filter-out file,$(origin FILES))),,observe builds apply)
FIRST_CASE ?= 1000
CASES ?= 200
COMPAT = $(or $(CARGO_TARGET_DIR),target)/debug/compat
KUBE_RECORD = PATH="$(CURDIR)/target/kube-apiserver/bin:$$PATH" tests/compat/kubernetes/record.sh

compat: needs-compat deps-test images all-targets target/kube-apiserver ## Compares orc with a real dockerd, Compose, buildx and kube-apiserver, and tests it with third-party clients
	$(call install,pip3:python3-pip)
	tests/compat/reference.sh target/compat/root
	$(if $(FILES),$(COMPAT) $(SETUPS) $(FILES))
	for name in $(filter-out apply,$(GENERATORS)); do \
		python3 tests/compat/generate/$$name.py $(FIRST_CASE) $(CASES) >target/compat/$$name.txt && \
		$(COMPAT) record target/compat/$$name.txt >/dev/null && $(COMPAT) engine,orc target/compat/$$name.txt || exit; \
	done
	[ -z "$(filter apply,$(GENERATORS))" ] || { \
		$(KUBE_RECORD) apply.py $(FIRST_CASE) $$((7 * $(CASES))) >target/compat/apply.txt && \
		APPLY_ANSWERS=$(CURDIR)/target/compat/apply.txt $(LINTED) $(CARGO) test --workspace --all-features --locked --test apiserver -- --nocapture apply::manages_fields; \
	}

target/kube-apiserver:
	$(call conda,etcd kubernetes-server=1.34)

.PHONY: kube-answers
kube-answers: needs-kube-answers deps-test target/kube-apiserver ## Records how a real kube-apiserver validates and defaults objects, and manages their fields
	$(KUBE_RECORD) >target/kube-answers.txt
	mv target/kube-answers.txt tests/compat/kubernetes/answers.txt
	$(KUBE_RECORD) apply.py 0 98 >target/kube-answers.txt
	mv target/kube-answers.txt tests/compat/kubernetes/apply.txt

corpus: needs-corpus deps-test images ## Tests the archive readers with the full corpus of malicious and mutated archives
	CORPUS=all $(LINTED) $(CARGO) test --workspace --all-features --locked --lib unpack:: -- --include-ignored
	CORPUS=all $(E2E) e2e::hostile

# The number of seeds, and the first. To run one: `SIM_SEED=n cargo test -p orc-store --lib sim::seeds`.
SIM_SEEDS ?= 1000
SIM_FIRST ?= 1

# The number of `up` and `down` cycles.
CYCLES ?= 300
# How many random sequences of deployments run.
SEEDS ?= 200

soak: needs-soak deps-test app-images ## Runs the long durability tests: failpoints, random kills and deployments, leaks and corrupted files
	LONG=1 CYCLES=$(CYCLES) EXAMPLES=all $(E2E) --include-ignored examples_do_the_same cycles_of_counter_leak_nothing failpoints postgres_keeps a_busy_host a_cron_job
	LONG=1 SEEDS=$(SEEDS) LABS=4 $(E2E) --include-ignored --nocapture random_sequences
	SEEDS=10000 $(LINTED) $(CARGO) test --workspace --all-features --locked --test edits
	SEEDS=500 $(LINTED) $(CARGO) test --workspace --all-features --locked --lib equal_those_of_an_empty_daemon
	LONG=1 $(E2E) e2e::attach
	SEEDS=30 $(E2E) edits_match_the_model
	LONG=1 SEEDS=$(SEEDS) $(E2E) --include-ignored every_path_agrees
	LONG=1 DEPLOYS=365 DAMAGE=all $(E2E) --include-ignored --nocapture a_year_needs_no_repair a_damaged_file_is_recovered_or_named

target/seaweedfs:
	$(call conda,restic seaweedfs)

backups: needs-backups deps-test app-images target/seaweedfs ## Tests backups, standby copies and CSI volumes with real databases, S3, node loss and failpoints
	PATH="$(CURDIR)/target/seaweedfs/bin:$$PATH" LONG=1 $(E2E) --include-ignored --nocapture e2e::project::data_loss

APPS ?= wordpress django etcd sentinel

apps: needs-apps deps-test app-images ## Tests real applications through deploy, crash, drain, rollback and handover
	images/build.sh django etcd mariadb monitoring patroni wordpress
	APPS="$(APPS)" $(E2E) --ignored --nocapture real_applications

# The releases 0.1.0 to 0.4.0. Building them needs the repository's history.
RELEASES = 82b3be8 d4f267e2 89b29c84 6e7ee01d
RELEASE_BINARIES = $(RELEASES:%=target/previous/%/target/debug/orc)
commits_to_build = $(foreach binary,$(filter-out $(wildcard $(1)),$(1)),commit:$(word 3,$(subst /, ,$(binary))))

# An existing binary is used as it is.
target/previous/%/target/debug/orc:
	mkdir -p target/previous/$*
	git archive --output target/previous/$*.tar $*
	tar --extract --file target/previous/$*.tar --directory target/previous/$*
	cd target/previous/$* && $(CARGO) build --locked --bin orc --target-dir target

.PHONY: sshd
sshd:
	@tools/make/require.sh service:/usr/sbin/sshd
	$(call install,/usr/sbin/sshd:openssh-server)

target/sops:
	$(call conda,go-sops)

guides: needs-guides deps-test sshd app-images target/seaweedfs target/sops ## Runs the guides for one to three servers and the way from Docker to `git push`, with a real dockerd, sshd, sops and ACME server
	$(call install,age pip3:python3-pip)
	tests/compat/reference.sh target/compat/root
	PATH="$(CURDIR)/target/seaweedfs/bin:$(CURDIR)/target/sops/bin:$$PATH" $(E2E) --include-ignored e2e::manual delivery

upgrade: needs-upgrade deps-test sshd images $(RELEASE_BINARIES) ## Tests upgrades from each earlier release under load; RELEASES=COMMIT selects one
	for release in $(RELEASES); do \
		ORC_PREVIOUS=$(CURDIR)/target/previous/$$release/target/debug/orc $(E2E) --include-ignored e2e::upgrade || exit; \
	done

sim: needs-sim ## Simulates faults in the cluster store and controllers, with more seeds than `test`
	SIM_SEEDS=50 $(CARGO) test -p orc-simulation --lib --release --locked sim::converges
	SIM_SEEDS=$(SIM_SEEDS) SIM_FIRST=$(SIM_FIRST) $(CARGO) test -p orc-store --lib --release --locked sim::seeds -- --nocapture

# The time for each fuzz target.
FUZZ_SECONDS ?= 300
FUZZ_TARGETS ?= tar pax manifest config reference dockerfile ignore words compose protobuf spdy patch raft shim
DOCKERFILES = src/images/dockerfile/testdata/plans src/images/dockerfile/testdata/instructions

fuzz: needs-fuzz ## Fuzzes the parsers that contributing/fuzzing.md lists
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
		$(CARGO) fuzz run --sanitizer none --target-dir target/fuzz $$target \
			target/fuzz/corpus/$$target $$seeds -- -max_total_time=$(FUZZ_SECONDS) -rss_limit_mb=2048 \
			-artifact_prefix=target/fuzz/artifacts/$$target/ -print_final_stats=1 || exit 1; \
	done

# Each stage is a script in tests/vm; tests/vm/README.md describes them.
VM_STAGES ?= runtime engine systemd isolation apparmor drivers volumes nfs clusterfs wireguard package as-docker rpm lima provision app power
VM_SUITES ?= bookworm trixie
VM_PACKAGES = apache2-utils dnsmasq-base e2fsprogs openssh-client qemu-utils xz-utils zstd

vm: needs-vm deps-test images dist ## Tests the packages on Debian 12 and 13 in QEMU, with systemd, cgroup v2, ufw and dockerd
	$(call install,$(VM_PACKAGES) pip3:python3-pip)
	for suite in $(VM_SUITES); do \
		tests/vm/disk.sh $$suite target/vm/$$suite/base && \
		$(LINTED) ORC=$(ORC) VM_SUITE=$$suite tests/vm/run.sh $(VM_STAGES) || exit; \
	done

vm-arm64: VM_STAGES = runtime lima rpm mixed
vm-arm64: needs-vm-arm64 deps-demo ## Tests the arm64 packages on Debian 12 in QEMU, also as a node of an x86-64 manager
	$(call install,$(VM_PACKAGES) iproute2 python3)
	images/build.sh busybox
	$(MAKE) --no-print-directory dist TARGET=$(ARM64) PROFILE=$(PROFILE)
	tests/vm/disk.sh bookworm target/vm/bookworm-arm64/base arm64
	ORC=$(ORC) DIST=$(call dist_directory,$(ARM64)) VM_ARCH=arm64 tests/vm/run.sh $(VM_STAGES)

deps-bench: deps-test
	$(call install,aardvark-dns btrfs-progs catatonit dnsperf netavark slirp4netns wrk)
	$(call install,nginx:nginx-light pip3:python3-pip podman:podman podman-compose:podman-compose)

PEERS = $(CURDIR)/target/bench/peers

$(PEERS):
	$(call conda,etcd kubernetes-server restic traefik)

# With orc among the packages, the dependencies have the features of its release build.
.PHONY: target/bench/bench
target/bench/bench:
	$(CARGO) build --profile $(PROFILE) --locked --package orc --package orc-bench --bin bench
	install -D $(or $(CARGO_TARGET_DIR),target)/$(PROFILE:dev=debug)/bench $@

bench: needs-bench deps-bench app-images $(PEERS) $(ORC) target/bench/bench ## Runs the benchmarks, and writes the tables of docs/reference/benchmarks.md
	PATH="$(PEERS)/bin:$$PATH" benches/all.sh $(ORC)

deny: needs-deny ## Checks the licences, sources, bans and security advisories of all dependencies
	$(CARGO) deny check bans licenses sources
	@if timeout 120 $(CARGO) deny fetch db; then \
		$(CARGO) deny check --disable-fetch advisories; \
	else \
		echo "SKIPPED advisories: the RustSec database is not reachable"; \
	fi

clean: ## Removes the build directory
	$(CARGO) clean
