# Cresset: `make demo` shows the main job, `make test` runs the tests. Both set the machine up first (Debian 12).
SHELL := /bin/bash
export CARGO_TARGET_DIR ?= $(HOME)/.cache/cresset/target
export PATH := $(CURDIR)/.ci/bin:/usr/lib/ccache:$(PATH)
export RUSTC_WRAPPER ?= $(CURDIR)/.ci/rustc
export CRESSET_BIN := $(CARGO_TARGET_DIR)/release

.DEFAULT_GOAL := help
.PHONY: help setup build programs softtoken demo console package install test-install test-monitoring test test-long test-clients test-cluster guides reference lint fuzz-check docs deny bench bench-postgres bench-micro bench-large oracle

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 17

setup: ## system packages and the Rust version check
	@./.ci/setup

# With tests: one feature set for demo, test and CI, so that nothing is compiled twice. Benches are left to clippy and `make bench`.
build: setup ## all programs
	cargo build --release --locked --bins --tests

softtoken: setup ## the PKCS#11 software token for demonstrations and tests
	@testnet/softtoken/build.sh >/dev/null

# One small test target keeps the dependencies' features as `build` has them, so that `make test` reuses all of this.
programs: setup ## the four programs, without the tests
	cargo build --release --locked --bins --test releases

demo: ## three national hubs share an event, crash, recover and are audited
	@echo "[1/2] Building the programs. A first build takes about half an hour on two cores; RocksDB (librocksdb-sys) is half of it."
	@$(MAKE) --no-print-directory programs
	@echo "[2/2] Running the demo, about two minutes."
	@$(CRESSET_BIN)/cresset-testnet scenario first-light

CONSOLE_DIR ?= $(or $(TMPDIR),/tmp)/cresset-console

console: programs ## three hubs with a month of invented traffic; prints a link to the web console
	@[ ! -e "$(CONSOLE_DIR)" ] || $(CRESSET_BIN)/cresset-testnet down --dir "$(CONSOLE_DIR)"
	@$(CRESSET_BIN)/cresset-testnet up --month --dir "$(CONSOLE_DIR)"
	@echo
	@$(CRESSET_BIN)/cresset --config "$(CONSOLE_DIR)/at/cresset.toml" console link duty-officer

# BIN=DIRECTORY packages or installs programs that are already built.
BIN ?= $(CRESSET_BIN)
PREFIX ?= /usr/local
BUILD_UNLESS_GIVEN := $(if $(filter file,$(origin BIN)),programs)

package: $(BUILD_UNLESS_GIVEN) ## Debian packages and a tarball in dist/
	deploy/package/build "$(BIN)" dist

install: $(BUILD_UNLESS_GIVEN) ## install below PREFIX (default /usr/local)
	for part in cresset cresset-pki cresset-audit; do DESTDIR="$(DESTDIR)" PREFIX="$(PREFIX)" deploy/package/stage "$(BIN)" $$part || exit; done

test-install: package ## the packages under systemd in a fresh Debian 12 (root, debootstrap, systemd-container)
	deploy/package/test-install dist

test-monitoring: ## the alert rules and their tests (promtool, from Debian's prometheus)
	promtool check rules deploy/prometheus/rules.yml
	promtool test rules deploy/prometheus/rules-test.yml

test: build softtoken ## all tests, the demo and one more scenario in rotation
	@CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh) ./.ci/test

test-long: build softtoken ## every scenario, other people's programs, more seeds and torture (over an hour)
	@CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh) ./.ci/test-long

test-clients: build softtoken ## other people's programs at a running hub: PyMISP, IntelMQ, schemathesis (from PyPI)
	@CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh) ./.ci/test-clients

test-cluster: programs ## real databases, object stores and search engines on loopback; ONLY="failover lake" selects
	@ONLY="$(ONLY)" ./.ci/test-cluster

guides: build softtoken ## found a consortium and enrol hubs from the text of the guides
	@CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh) ./.ci/guides

reference: programs ## regenerate the reference pages of the manual from the programs
	./.ci/reference

oracle: softtoken ## tests against OpenSSL 3.6 (links OpenSSL, built apart)
	cargo test --release -p cresset-oracle

lint: setup ## formatting, clippy, shellcheck, ruff and mypy
	cargo fmt --all --check
	cargo clippy --release --all-targets -- -D warnings
	./.ci/lint-scripts

fuzz-check: setup ## the fuzz targets still compile; FUZZ=--all-features includes hello, frames and bundle
	cargo check --release --locked --quiet --manifest-path protocol-spec/fuzz/Cargo.toml $(FUZZ)

docs: setup ## API documentation, warnings are errors
	RUSTDOCFLAGS="-D warnings" cargo doc --release --no-deps --quiet

deny: setup ## bans, licences, sources, advisories
	@./.ci/deny

bench: build softtoken ## real hubs beside peers and limits of the same run; LOAD="--only reads --events 100000" selects
	@./.ci/setup mosquitto mosquitto-clients
	@CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh) ./.ci/bench $(LOAD)
	@[ -n "$(LOAD)" ] || CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh) ./.ci/bench-taxii

bench-postgres: programs softtoken ## a hub on PostgreSQL beside an embedded one; LOAD="--events 100000" sets the size
	@CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh) ./.ci/bench-postgres $(LOAD)

bench-micro: build ## single components, with criterion
	cargo bench --profile release --bench '*' -- --warm-up-time 1 --measurement-time 3 --noplot

bench-large: build ## growth of the store up to ten million leaves, and the audit of one million (minutes, and 8 GiB of disk)
	CRESSET_BENCH_LARGE=1 cargo bench --profile release --bench growth --bench scale
