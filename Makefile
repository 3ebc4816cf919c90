# The commands of the README, and what they are made of. CONTRIBUTING.md says what the tests need, change and take.
#
#   make demo    builds and tells the whole story on this machine; ETCD=FILE: with that etcd
#   make test    every test that needs only Rust and a C compiler; T=WORD: those with that word in their name
#   make one     builds and runs one test program: IN=system, IN=tidy, IN=vault (its unit tests) or IN=vault/suite; T=WORD
#   make test-upstream   the same, and then the tests that need upstream's programs, stores or root
#   make check   what CI runs; installs system packages. STAGES="…": only these stages of tests/check.sh
#   make check-all   the same with all slow stages, and every test on both servers
#   make lint    rustfmt, clippy, and cargo-deny on licences, bans and sources
#   make release   tarballs, Debian packages, RPMs and an image for amd64 and arm64, in target/releases; see etc/packages/all.sh
#   make check-release   installs and uses those files, the ones for arm64 under qemu; needs root. EARLIER=FILE.deb: also upgrades that
#   make deb     the Debian package, in target/packages; runs on glibc 2.28 and later
#   make image   the container image, in target/packages/holdfast.tar; as root, with Debian's buildah
#   make peers   builds upstream's programs that judge us (cached by version)
#   make bench   figures beside etcd's, etcdutl's and restic's; takes long
#   make kills   200 times SIGKILL under load; KILLS and SEED say otherwise
#   make check-kube  a real kube-apiserver on the bundled server, 5,000 pods, restored; `holdfast kube` beside it
#   make conformance   upstream's own suites and robustness harness on our server and on upstream's; takes an hour
#   make robustness    only that harness; ROUNDS
#   make faults  3 and 5 members under kills, partitions, power loss and more, checked for linearizability; SEED
#   make soak    the revision log at 500 writes a second while agents, store and etcd fail; 30 minutes, or SOAK_SECONDS
#   make revert  `holdfast revert` of 100,000 keys, with time and memory, and 200 rounds against a model; SEED
#   make lifecycle   300 seeded sequences of what operators do, compared with a model; SEQUENCES, SEED, or SEED and STEPS
#   make salvage     500 seeded power cuts and 24 kinds of damage on etcd 3.4 to 3.7, beside `bbolt surgery`, and twice 500 histories with two faults, once with refused requests; CUTS, HISTORIES, SEED
#   make appliance   `holdfast run`: 100,000 simulated schedules, then real members with `kill -9` at each step; SCHEDULES
#   make members     36 seeded clusters behind balancers and proxies, and each command against servers that stay silent; CLUSTERS, SEED
#   make sim     the agent in simulated time: 5,000 seeded schedules of faults; SCHEDULES, SEED
#   make races   100,000 seeded schedules of the vault's races
#   make differ  1,000 seeded sequences of calls on our server, in mixed clusters and on upstream's; SEQUENCES and SEED
#   make upgrade     members and agents beside those of the release FROM (d02cac12), which is built from git
#   make monitoring  the alert rules and the dashboard against a real Prometheus
#   make runbooks    the commands of docs/runbooks on three nodes, in the emergency of each page
#   make recovery    `holdfast recover` on real kubeadm, in every scenario or in those of T; needs root, cgroup v1, micromamba
#   make installing  the Debian package in a clean root, the container image, the Helm chart, cargo install
#   make fuzz    every reader under libFuzzer, FUZZ_SECONDS (60) each; needs a C++ compiler
#   make reference   writes the generated pages of docs/reference
#   make format  cargo fmt

SHELL := /bin/bash
export HOLDFAST_PEERS ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/holdfast/peers
export CARGO ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)

.PHONY: demo check peers packages lint test kills check-kube races differ fuzz bench conformance \
	robustness format monitoring runbooks installing deb image development-binary faults soak check-all test-upstream \
	lifecycle upgrade recovery reference revert salvage appliance sim members one release check-release

# Naming the workspace and a test chooses the features of `make test`, so that nothing is compiled twice.
BUILD := $(CARGO) build --workspace --locked --test tidy --bin holdfast
SYSTEM_TEST := $(CARGO) test --workspace --locked --test system -- --include-ignored --nocapture

demo:
	$(BUILD) --bin demo
	"$(TARGET)/debug/demo" --holdfast "$(TARGET)/debug/holdfast" $(if $(ETCD),--etcd $(ETCD))

test:
	tests/run.sh bundled $(T)

# Naming the binary's package beside a crate chooses the features of the workspace; see its dev-dependencies.
# tests/peers/examples/shared_crates.rs says why it is built too. With --lib, the three unit tests of that crate come along.
one: CRATE = $(firstword $(subst /, ,$(IN)))
one: PROGRAM = $(word 2,$(subst /, ,$(IN)))
one: SELECTION = $(if $(filter system tidy,$(IN)),--test $(IN),$(if $(filter holdfast,$(IN)),--bin holdfast,\
	-p holdfast-$(CRATE) $(if $(PROGRAM),--test $(PROGRAM),--lib) -p holdfast-peers --example shared_crates))
one:
	$(if $(IN),,$(error Name a test program: IN=system, IN=tidy, IN=CRATE or IN=CRATE/PROGRAM))
	$(if $(filter agent/% ctl/% restore/% server/%,$(IN)),$(BUILD))
	$(CARGO) test --locked -p holdfast $(SELECTION) -- $(T)

test-upstream: peers test
	tests/run.sh upstream || [[ $$? = 77 && -z $$CI ]]

check:
	tests/check.sh $(STAGES)

check-all:
	tests/check.sh --all

packages:
	tests/packages.sh

peers:
	tests/peers/build.sh
	tests/peers/build.sh kube-apiserver kubectl

lint:
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings
	tests/peers/build.sh cargo-deny
	"$(HOLDFAST_PEERS)/cargo-deny" --workspace --locked check licenses bans sources

kills differ soak revert: export HOLDFAST_UPSTREAM = 1
kills differ soak revert: export HOLDFAST_SEED = $(or $(SEED),1)

kills:
	tests/peers/build.sh etcd-3.6 bbolt
	HOLDFAST_KILLS=$(or $(KILLS),200) $(SYSTEM_TEST) kills::

check-kube:
	tests/peers/build.sh etcd-3.6 kube-apiserver kube-controller-manager kubectl helm
	tests/run.sh kube
	tests/installing.sh upgrades

races:
	HOLDFAST_RACES=100000 $(CARGO) test --release --locked -p holdfast-vault --test suite -- --nocapture races::

differ:
	tests/peers/build.sh etcd-3.6
	HOLDFAST_SEQUENCES=$(or $(SEQUENCES),1000) $(SYSTEM_TEST) random_calls random_files metrics_that_move

upgrade: RELEASE = $(TARGET)/release-$(or $(FROM),d02cac12)
upgrade:
	mkdir -p $(RELEASE)
	git archive $(or $(FROM),d02cac12) | tar -x -C $(RELEASE)
	cd $(RELEASE) && $(CARGO) build --locked --bin holdfast --target-dir target
	HOLDFAST_RELEASED=$(RELEASE)/target/debug/holdfast $(SYSTEM_TEST) rolling_upgrade_with agents_of_two_versions

release:
	etc/packages/all.sh $(TARGET)/releases

check-release:
	tests/packages.sh rpm cpio qemu-aarch64-static file
	tests/release.sh $$(ls -dt $(TARGET)/releases/[0-9]* | head -n 1) $(EARLIER)

deb:
	etc/packages/release.sh $(TARGET)/packages
	etc/packages/debian/build.sh $(TARGET)/packages

image:
	$(CARGO) build --profile dist --locked -p holdfast --bin holdfast
	etc/packages/strip.sh $(TARGET)/dist/holdfast $(TARGET)/packages
	etc/packages/container/build.sh $(TARGET)/packages

development-binary:
	$(BUILD) --bin faults --bin lifecycle

monitoring: packages development-binary
	tests/peers/build.sh etcd-3.6
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/monitoring.sh

runbooks: packages development-binary
	tests/peers/build.sh etcd-3.6 versitygw
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/runbooks.py

members: packages development-binary
	tests/peers/build.sh etcd-3.6 etcd-3.5
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/members.py --seed $(or $(SEED),0) --count $(or $(CLUSTERS),36)
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/silence.py

recovery: packages deb
	tests/peers/build.sh etcd-3.6 etcd-3.5 versitygw helm
	HOLDFAST_BIN=$$(ls -t $(TARGET)/packages/holdfast_*.deb | head -n 1) tests/recovery.py $(T)

installing: packages development-binary
	tests/peers/build.sh helm
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/installing.sh

fuzz:
	tests/peers/build.sh k8s-fixtures
	tests/fuzz/run.sh

bench: peers
	tests/packages.sh restic
	tests/peers/build.sh benchmark kube-apiserver kubectl
	$(CARGO) build --profile dist --locked -p holdfast -p holdfast-tests --bin holdfast --bin bench
	$(TARGET)/dist/bench --holdfast $(TARGET)/dist/holdfast

faults: packages
	$(CARGO) build --release --locked -p holdfast -p holdfast-tests --bin holdfast --bin faults
	$(TARGET)/release/faults --holdfast $(TARGET)/release/holdfast --seed $(or $(SEED),1)

lifecycle: development-binary
	tests/packages.sh faketime
	tests/peers/build.sh etcd-3.6
	$(TARGET)/debug/lifecycle --holdfast $(TARGET)/debug/holdfast --seed $(or $(SEED),1) \
		--sequences $(or $(SEQUENCES),300) $(if $(STEPS),--steps $(STEPS))

revert:
	tests/peers/build.sh etcd-3.6
	$(CARGO) build --release --locked -p holdfast
	HOLDFAST_BIN=$(TARGET)/release/holdfast HOLDFAST_REVERT_KEYS=100000 HOLDFAST_REVERT_ROUNDS=200 \
		$(SYSTEM_TEST) --test-threads 1 revert::scale revert::model

salvage:
	tests/peers/build.sh
	$(CARGO) build --release --locked -p holdfast
	HOLDFAST_BIN=$(TARGET)/release/holdfast tests/salvage.py --peers --cuts $(or $(CUTS),500) \
		--histories $(or $(HISTORIES),500) --seed $(or $(SEED),1)
	HOLDFAST_BIN=$(TARGET)/release/holdfast tests/salvage.py --cuts 0 --refusals \
		--histories $(or $(HISTORIES),500) --seed $(or $(SEED),1)

appliance: development-binary
	tests/peers/build.sh docker-compose
	SCHEDULES=$(or $(SCHEDULES),100000) $(CARGO) test --release --locked -p holdfast-appliance --lib -- --nocapture simulation
	tests/peers/build.sh etcd-3.5 etcd-3.6 etcd-3.7
	for options in bundled 3.6 "3.5 --rows" "3.7 --rows"; do \
		HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/appliance.py --server $$options || exit; done
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/compose.py

sim:
	SIM_FIRST=$(or $(SEED),1) SIM_COUNT=$(or $(SCHEDULES),5000) SIM_THREADS=$$(nproc) \
		$(CARGO) test --locked -p holdfast -p holdfast-agent --test suite -p holdfast-peers --example shared_crates \
		--config profile.dev.package.holdfast-agent.opt-level=2 --config profile.dev.package.holdfast-agent.codegen-units=4 \
		-- --nocapture sim::random

soak:
	tests/peers/build.sh etcd-3.6
	$(CARGO) build --release --locked -p holdfast
	HOLDFAST_BIN=$(TARGET)/release/holdfast HOLDFAST_SOAK_SECONDS=$(or $(SOAK_SECONDS),1800) \
		HOLDFAST_SOAK_RESTORES=50 $(SYSTEM_TEST) agent_soak::

conformance: robustness
	tests/peers/build.sh etcd-suites etcd-3.6 etcd-3.5
	$(CARGO) build --release --locked -p holdfast
	tests/conformance/run.py --ours $(TARGET)/release/holdfast

robustness:
	tests/peers/build.sh etcd-robustness etcd-3.6
	$(CARGO) build --release --locked -p holdfast
	tests/conformance/robustness.py --ours $(TARGET)/release/holdfast --rounds $(or $(ROUNDS),1)

format:
	$(CARGO) fmt --all

reference:
	$(BUILD)
	"$(TARGET)/debug/holdfast" generate --reference docs/reference
