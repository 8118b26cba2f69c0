# Cresset: `make demo` shows the main job, `make test` runs the tests. Both set the machine up first (Debian 12 or 13).
SHELL := /bin/bash
export CARGO_TARGET_DIR ?= $(HOME)/.cache/cresset/target

# Two profiles (.ci/README.md): a quick one for the demo and the tests, and the optimised one for packages and benchmarks.
export CRESSET_BIN := $(CARGO_TARGET_DIR)/debug
OPTIMISED_BIN := $(CARGO_TARGET_DIR)/release
# The profile chooses the libraries (.ci/cargo/build-script), whatever the shell has set.
unexport ROCKSDB_LIB_DIR JEMALLOC_OVERRIDE AWS_LC_SYS_NO_JITTER_ENTROPY
WITH_TOKEN := CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh)
WITH_OPTIMISED := CRESSET_BIN=$(OPTIMISED_BIN) CRESSET_SOFTTOKEN=$$(testnet/softtoken/build.sh --release)

.DEFAULT_GOAL := help
.PHONY: help setup build programs optimised softtoken demo console test-install test-monitoring check test test-system test-long test-clients test-cluster guides reference lint clippy fuzz-check docs deny bench bench-postgres bench-documents bench-logs bench-interfaces bench-micro bench-large oracle

help: ## list the targets
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 17

setup: ## system packages, prebuilt libraries and the settings for plain Cargo; INCREMENTAL=yes makes rebuilds quicker
	@./.ci/setup
	@./.ci/prebuilt install rocksdb
	@./.ci/prebuilt install jemalloc
	@./.ci/cargo/configure $(INCREMENTAL)

# Benches are left to clippy and `make bench`.
build: setup ## all programs and tests
	cargo build --locked --bins --tests

softtoken: setup ## the PKCS#11 software token for demonstrations and tests
	@./.ci/prebuilt install openssl
	@testnet/softtoken/build.sh >/dev/null

programs: setup ## the four programs, without the tests
	cargo build --locked --bins

# Naming the packages leaves out the features that only tests need.
optimised: setup ## the four programs as they are shipped
	cargo build --release --locked --bins -p cresset-node -p cresset-pki -p cresset-audit -p cresset-testnet

demo: ## three national hubs share an event, crash, recover and are audited
	@echo "[1/2] Building the programs. A first build takes 15 to 25 minutes on two slow cores."
	@$(MAKE) --no-print-directory programs
	@echo "[2/2] Running the demo, about a minute."
	@$(CRESSET_BIN)/cresset-testnet scenario first-light

CONSOLE_DIR ?= $(or $(TMPDIR),/tmp)/cresset-console

console: programs ## three hubs with a month of invented traffic; prints a link to the web console
	@[ ! -e "$(CONSOLE_DIR)" ] || $(CRESSET_BIN)/cresset-testnet down --dir "$(CONSOLE_DIR)"
	@$(CRESSET_BIN)/cresset-testnet up --month --dir "$(CONSOLE_DIR)"
	@echo
	@$(CRESSET_BIN)/cresset --config "$(CONSOLE_DIR)/at/cresset.toml" account link duty-officer

test-install: package ## lintian, then the packages and the Ansible role in a fresh Debian 12 (root); OLDER=DIRECTORY has packages to upgrade from
	@./.ci/setup lintian debootstrap systemd-container iproute2 procps ansible-core ansible-lint openssh-client pebble chromium \
	  $$(command -v npm >/dev/null || echo npm)
	lintian --fail-on error dist/*.deb
	deploy/package/test-install dist $(OLDER)
	cd deploy/ansible && ansible-lint --offline
	deploy/package/test-ansible dist

test-monitoring: programs ## the alert rules, also on a hub whose connectors lose their peers
	@./.ci/test-monitoring

.PHONY: test-image
test-image: package ## builds the container image on a fresh Debian 12, and runs the demo and the hubs of compose.yaml in it (root)
	@./.ci/setup buildah runc debootstrap iproute2 jq python3-yaml curl
	deploy/container/test-image

# The Debian packages that the named jobs of CI need.
packages_of = $$(. .ci/jobs.bash && for job in $(1); do echo "$${job_packages[$$job]}"; done)

test: $(if $(P),setup,build) ## the quick tests and the demo; P=hub runs all tests of one crate, T=TEXT those so named
	@./.ci/setup $(call packages_of,test)
	@$(if $(P),./.ci/test-crate "$(P)" $(T),./.ci/test)

check: setup ## the linters and tests that the changed paths need; BASE=main says what to compare with
	@BASE="$(BASE)" ./.ci/check

test-system: ## the slow tests, the second verifier, OpenSSL, the simulator, torture, scenarios and the console in a browser
	@./.ci/run-jobs tooling slow-tests stress-tests console torture simulator short-scenarios model canaries interfaces pilot oracle scenarios

.PHONY: test-model
test-model: programs ## whole hubs beside the reference model: all triples and 20,000 random steps (hours); SEED=N varies them
	$(CRESSET_BIN)/cresset-testnet model --replay testnet/model/*.steps testnet/model/in-turn/*.steps --triples 100 --random 20000 --seed $(or $(SEED),1)

test-long: build softtoken ## every scenario, other people's programs, more seeds and torture (over an hour)
	@./.ci/setup $(call packages_of,long-scenarios console torture)
	@$(WITH_TOKEN) ./.ci/test-long

.PHONY: test-crowd
test-crowd: optimised ## 1,000 block list downloads, 50 IntelMQ polls and 20 publishes at once; LOAD="--constituents 100" shortens
	@$(WITH_OPTIMISED) python3 -B testnet/clients/crowd.py $(LOAD)

test-clients: build softtoken ## other people's programs at a running hub: PyMISP, IntelMQ, schemathesis (from PyPI), nginx
	@$(WITH_TOKEN) ./.ci/test-clients

test-cluster: optimised softtoken ## real databases, object stores, search engines and a Kubernetes API server; ONLY="failover lake" selects
	@CRESSET_BIN=$(OPTIMISED_BIN) ONLY="$(ONLY)" ./.ci/test-cluster

guides: build softtoken ## found a consortium and enrol hubs from the text of the guides
	@$(WITH_TOKEN) ./.ci/guides

reference: programs ## regenerate the reference pages of the manual from the programs
	./.ci/reference

oracle: programs ## OpenSSL 3.5 or newer checks a hub's TLS handshakes, signatures and certificates
	@./.ci/prebuilt install openssl
	@./.ci/oracle

lint: setup ## rustfmt, shellcheck, ruff, mypy, eslint, tsc and actionlint, then clippy
	@./.ci/setup $(call packages_of,lint)
	@./.ci/lint
	@$(MAKE) --no-print-directory clippy

clippy: setup ## clippy on all targets; warnings are errors
	cargo clippy --locked --all-targets -- -D warnings

fuzz-check: setup ## the fuzz targets still compile; FUZZ=--all-features includes those with large dependencies
	cargo check --locked --quiet --manifest-path protocol-spec/fuzz/Cargo.toml $(FUZZ)

docs: setup ## API documentation, warnings are errors
	export RUSTDOCFLAGS="-D warnings"; cargo doc --no-deps --quiet

deny: setup ## bans, licences, sources, advisories
	@./.ci/deny

# With LOAD, the benchmarks of TAXII and PostgreSQL run only if they are given options too.
BENCH_TAXII := $(or $(TAXII),$(if $(LOAD),,--held 1000000))
BENCH_POSTGRES := $(or $(POSTGRES),$(if $(LOAD),,--events 300000))

bench: optimised ## real hubs beside peers and limits of the same run; LOAD="--only reads" selects, TAXII="--held 100000" and POSTGRES="--events 30000" shorten
	@./.ci/setup iproute2 mosquitto mosquitto-clients $(if $(BENCH_POSTGRES),postgresql)
	@[ -z "$(BENCH_TAXII)" ] || ./.ci/bench-taxii --install
	@$(WITH_OPTIMISED) ./.ci/bench $(LOAD)
	@[ -z "$(BENCH_TAXII)" ] || $(WITH_OPTIMISED) ./.ci/bench-taxii $(BENCH_TAXII)
	@[ -z "$(BENCH_POSTGRES)" ] || $(WITH_OPTIMISED) ./.ci/bench-postgres $(BENCH_POSTGRES)

bench-postgres: optimised ## a hub on PostgreSQL beside an embedded one; LOAD="--events 100000" sets the size
	@$(WITH_OPTIMISED) ./.ci/bench-postgres $(LOAD)

bench-documents: optimised ## delay and memory of hubs that get a hostile PDF and Word file; LOAD="--rounds 9" measures longer
	@$(WITH_OPTIMISED) python3 -B testnet/clients/hostile_documents_bench.py $(LOAD)

bench-logs: optimised ## `cresset lookup --file` beside grep; LOAD="--indicators 100000 --mib 200" shortens
	@./.ci/setup time
	@$(WITH_OPTIMISED) python3 -B testnet/clients/log_lookup_bench.py $(LOAD)

bench-interfaces: optimised ## every command, route and page at two sizes of the pool; LOAD="--events 1000 10000 --only taxii" shortens
	@$(WITH_OPTIMISED) ./.ci/bench-interfaces $(LOAD)

bench-micro: setup ## single components, with criterion
	$(WITH_OPTIMISED) cargo bench --bench '*' -- --warm-up-time 1 --measurement-time 3 --noplot

bench-large: setup ## growth of the store up to ten million leaves, and the audit of one million (minutes, and 8 GiB of disk)
	CRESSET_BENCH_LARGE=1 cargo bench --bench growth --bench scale

include deploy/package/release.mk
