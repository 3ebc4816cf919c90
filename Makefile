# The two commands of the README, and what they are made of.
#
#   make demo    builds and tells the whole story on this machine; ETCD=FILE: with that etcd
#   make check   everything that CI runs; installs what the tests need
#   make deb     the Debian package, in target/packages; runs on glibc 2.28 and later
#   make image   the container image, in target/packages/holdfast.tar; as root, with Debian's buildah
#   make peers   builds upstream's programs that judge us (cached by version)
#   make bench   figures beside etcd's, etcdutl's and restic's; takes long
#   make kills   200 times SIGKILL under load; KILLS and SEED say otherwise
#   make check-kube  a real kube-apiserver on the bundled server, 5,000 pods, restored; takes long
#   make conformance   upstream's own suites and robustness harness on our server and on upstream's; takes an hour
#   make robustness    only that harness; ROUNDS
#   make faults  3 and 5 members under kills, partitions, power loss and more, checked for linearizability; SEED
#   make rotation    upstream's `common` suite, and a part of `e2e` and of the faults that changes with the commit
#   make soak    the revision log at 500 writes a second while agents, store and etcd fail; 30 minutes, or SOAK_SECONDS
#   make races   100,000 seeded schedules of the vault's races
#   make differ  1,000 seeded sequences of calls on our server and on upstream's; SEQUENCES and SEED
#   make monitoring  the alert rules and the dashboard against a real Prometheus
#   make runbooks    the commands of docs/runbooks on three nodes, in the emergency of each page
#   make installing  the Debian package in a clean root, the container image, the Helm chart, cargo install
#   make fuzz    every reader under libFuzzer, FUZZ_SECONDS (60) each; needs a C++ compiler
#   make format  cargo fmt

SHELL := /bin/bash
export HOLDFAST_PEERS ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/holdfast/peers
CARGO ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)

BEGAN := $(shell date +%s)

.PHONY: demo check peers packages lint test kills check-kube races differ fuzz bench conformance \
	robustness format monitoring runbooks installing deb image development-binary faults rotation soak

demo:
	$(CARGO) build --profile quick --locked -p holdfast -p holdfast-tests --bin holdfast --bin demo
	$(TARGET)/quick/demo --holdfast $(TARGET)/quick/holdfast $(if $(ETCD),--etcd $(ETCD))

check: packages peers lint test runbooks monitoring rotation installing

packages:
	tests/packages.sh

peers:
	tests/peers/build.sh

lint:
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets --locked -- -D warnings

# The whole-system suites run the binary as a process, so it is built before. All targets at once: then
# both commands choose the same features, and nothing is compiled twice.
test:
	$(CARGO) build --workspace --all-targets --locked
	HOLDFAST_BIN=$(TARGET)/debug/holdfast $(CARGO) test --workspace --locked --no-fail-fast

kills:
	tests/peers/build.sh etcd-3.6 bbolt
	$(CARGO) build --locked -p holdfast
	HOLDFAST_BIN=$(TARGET)/debug/holdfast HOLDFAST_KILLS=$(or $(KILLS),200) HOLDFAST_SEED=$(or $(SEED),1) \
		$(CARGO) test --locked -p holdfast-tests --test lifetimes -- --nocapture kills::

check-kube:
	tests/peers/build.sh etcd-3.6 kube-apiserver kubectl
	$(CARGO) build --locked -p holdfast
	HOLDFAST_BIN=$(TARGET)/debug/holdfast \
		$(CARGO) test --locked -p holdfast-tests --test kube -- --nocapture

races:
	HOLDFAST_RACES=100000 $(CARGO) test --release --locked -p holdfast-vault --test suite -- --nocapture races::

differ:
	tests/peers/build.sh etcd-3.6
	$(CARGO) build --locked -p holdfast
	HOLDFAST_BIN=$(TARGET)/debug/holdfast HOLDFAST_SEQUENCES=$(or $(SEQUENCES),1000) \
		HOLDFAST_SEED=$(or $(SEED),1) \
		$(CARGO) test --locked -p holdfast-tests --test bundled -- --nocapture random_calls

deb:
	etc/packages/release.sh $(TARGET)/packages
	etc/packages/debian/build.sh $(TARGET)/packages

image:
	$(CARGO) build --profile dist --locked -p holdfast --bin holdfast
	etc/packages/strip.sh $(TARGET)/dist/holdfast $(TARGET)/packages
	etc/packages/container/build.sh $(TARGET)/packages

# The binary of `make test`. Naming a test chooses the same features, so that nothing is compiled twice.
development-binary:
	$(CARGO) build --workspace --locked --bin holdfast --bin faults --test tidy

monitoring: packages development-binary
	tests/peers/build.sh etcd-3.6
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/monitoring.sh

runbooks: packages development-binary
	tests/peers/build.sh etcd-3.6 versitygw
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/runbooks.py

installing: packages development-binary
	tests/peers/build.sh helm
	HOLDFAST_BIN=$(TARGET)/debug/holdfast tests/installing.sh

fuzz:
	tests/fuzz/run.sh

bench: peers
	tests/packages.sh restic
	tests/peers/build.sh benchmark
	$(CARGO) build --profile dist --locked -p holdfast -p holdfast-tests --bin holdfast --bin bench
	$(TARGET)/dist/bench --holdfast $(TARGET)/dist/holdfast

faults: packages
	$(CARGO) build --release --locked -p holdfast -p holdfast-tests --bin holdfast --bin faults
	$(TARGET)/release/faults --holdfast $(TARGET)/release/holdfast --seed $(or $(SEED),1)

soak:
	tests/peers/build.sh etcd-3.6
	$(CARGO) build --release --locked -p holdfast
	HOLDFAST_BIN=$(TARGET)/release/holdfast HOLDFAST_SOAK_SECONDS=$(or $(SOAK_SECONDS),1800) \
		HOLDFAST_SEED=$(or $(SEED),1) HOLDFAST_SOAK_RESTORES=50 $(CARGO) test --workspace --locked --test soak -- --nocapture

rotation: packages development-binary
	tests/peers/build.sh etcd-suites etcd-3.6 etcd-3.5
	tests/rotation.sh $(TARGET)/debug $(BEGAN)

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
