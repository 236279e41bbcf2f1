# Start with `make up` and `make test`. All targets use one cargo profile, so that nothing is compiled twice.

CARGO := cargo
# Crates to compile without optimization; .ci/run sets this.
UNOPTIMIZED ?=
PROFILE := --release --locked $(UNOPTIMIZED:%=--config profile.release.package.%.opt-level=0)
# Always all members: with a selection, shared crates would get other features and be compiled again.
WORKSPACE := --workspace

# Arguments of `cargo test` for the programs in the folders `tests`, and for unit tests. Unit tests are compiled without
# optimization, which takes a quarter of the time; their dependencies stay optimized.
TESTS := $(PROFILE) $(WORKSPACE) --test '*'
MEMBERS := lockgate lockgate-catalog lockgate-client lockgate-coordinator lockgate-fleet lockgate-registry lockgate-schema lockgate-ssh lockgate-storage lockgate-tests terraform-provider-lockgate
UNIT_TESTS := $(PROFILE) $(WORKSPACE) --lib $(MEMBERS:%=--config profile.release.package.%.opt-level=0)

# Where scripts/requirements installs Terraform and Rust if they are missing.
export PATH := $(CURDIR)/.cache/bin:$(HOME)/.cargo/bin:$(PATH)

include tests/tests.mk

.PHONY: up
up: ## Start a secured broker on this machine, with topics, users and ACLs created by Terraform
	@scripts/requirements terraform
	@$(CARGO) build $(PROFILE) $(WORKSPACE) --bins
	@scripts/up

.PHONY: down
down: ## Stop this broker and keep its data
	@scripts/down

.PHONY: build
build:
	+$(CARGO) build $(PROFILE) $(WORKSPACE) --bins --examples
	+$(CARGO) test --no-run $(TESTS)
	+$(CARGO) test --no-run $(UNIT_TESTS)

# Clippy's compiler driver lints while it compiles. `make lint` checks all dependencies again.
test: export RUSTC_WORKSPACE_WRAPPER := clippy-driver
test: export CLIPPY_ARGS := -Dwarnings

.PHONY: test
test: ## Run everything that CI checks
	@scripts/requirements test
	$(CARGO) fmt --all --check
	@$(MAKE) --no-print-directory -j2 build foreign
	scripts/test-programs "$(TESTS)" "$(UNIT_TESTS)"
	@$(MAKE) --no-print-directory -j2 --output-sync lint-ansible lint-packer test-up test-container test-azure test-s3 \
		lint-shell lint-python lint-terraform

# One after the other, in parallel to the build, because the caches of Maven and npm do not support concurrent use. Code of other
# projects is not linted.
foreign: export RUSTC_WORKSPACE_WRAPPER :=
.PHONY: foreign
foreign:
	@$(MAKE) --no-print-directory -j1 test-deps deny

.PHONY: lint-shell
lint-shell: ## Lint all shell scripts
	grep -rIlE --exclude-dir=target --exclude-dir='.?*' '^#!.*(bash|sh)$$' . | xargs shellcheck --severity=warning

.PHONY: lint-terraform
lint-terraform: requirements-terraform ## Check the format of the Terraform modules, and that they know all settings of the broker
	terraform fmt -recursive -check terraform
	scripts/module-tables --check

.PHONY: check
check: ## Types and lints of all Rust code, without building it: the first thing to run after a change
	$(CARGO) clippy $(PROFILE) $(WORKSPACE) --all-targets -- -D warnings

.PHONY: unit
unit: ## Unit tests; NAME=retention runs those whose path contains it
	$(CARGO) test $(UNIT_TESTS) -- $(NAME)

.PHONY: docs
docs: ## Write the pages that are made from the code
	LOCKGATE_WRITE_DOCS=1 $(CARGO) test $(UNIT_TESTS) -- config:: cli_page
	LOCKGATE_WRITE_DOCS=1 $(CARGO) test $(PROFILE) $(WORKSPACE) --test registry_docs

.PHONY: lint
lint: check lint-ansible lint-packer ## Lint all code; warnings are errors

DENY_VERSION := 0.19.0
DENY_ROOT := $(TEST_CACHE)/cargo-deny-$(DENY_VERSION)
DENY := $(DENY_ROOT)/bin/cargo-deny

# Compiling it takes minutes even without optimization, so conda-forge's build is tried first.
$(DENY):
	{ command -v micromamba >/dev/null && \
		micromamba create --quiet --yes --prefix $(CURDIR)/$(DENY_ROOT) --channel conda-forge cargo-deny=$(DENY_VERSION); } || \
		CARGO_PROFILE_DEV_DEBUG=0 $(CARGO) install --quiet --root $(DENY_ROOT) --debug --locked --version $(DENY_VERSION) cargo-deny

.PHONY: deny
deny: $(DENY) ## Check licences, sources and banned crates
	$(DENY) --all-features check licenses bans sources

.PHONY: test-up
test-up: ## Run `make up` and the commands in README and docs in separate folders
	@scripts/requirements terraform kcat
	$(CARGO) build $(PROFILE) $(WORKSPACE) --bins
	@scripts/test-up
	@scripts/test-docs

# Other targets that rustup has installed.
HOST := $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
OTHER_TARGETS ?= $(filter-out $(HOST),$(shell rustup target list --installed 2>/dev/null))

.PHONY: dist
dist: ## Build release files in target/dist: the provider for the Terraform registry (signed with GPG_KEY=...), and the broker as deb and rpm
	@scripts/requirements dist
	$(CARGO) build $(PROFILE) $(WORKSPACE) --bins --examples
	@for target in $(OTHER_TARGETS); do \
		$(CARGO) build $(PROFILE) --package terraform-provider-lockgate --target $$target || exit 1; \
	done
	@scripts/dist $(OTHER_TARGETS)
	@scripts/package

.PHONY: container
container: requirements-container ## Build the container image, target/dist/lockgate-image.tar
	$(CARGO) build $(PROFILE) $(WORKSPACE) --bins
	@scripts/container

# Zig links for the glibc of older systems, and for other processors.
ZIG := .cache/zig
PORTABLE ?= x86_64-unknown-linux-gnu
PORTABLE_GLIBC := 2.34

.PHONY: portable
portable: $(ZIG)/done ## Build the packages for systems with glibc 2.34, also on a newer one; PORTABLE=aarch64-unknown-linux-gnu builds them for ARM
	@scripts/requirements dist
	$(CARGO) build $(PROFILE) $(WORKSPACE) --bins --examples
	PATH=$(CURDIR)/$(ZIG)/bin:$$PATH CARGO_PROFILE_RELEASE_STRIP=symbols \
		cargo-zigbuild zigbuild $(PROFILE) --package lockgate --bins --target $(PORTABLE).$(PORTABLE_GLIBC)
	LOCKGATE_BIN=target/$(PORTABLE)/release LOCKGATE_MANUAL=target/release/examples/manual scripts/package

$(ZIG)/done:
	@scripts/requirements python
	python3 -m venv $(ZIG)
	$(ZIG)/bin/pip install --quiet --disable-pip-version-check cargo-zigbuild==0.24.1 ziglang==0.17.1
	@touch $@

# The service's glibc settings, for all benchmarks.
TUNED = GLIBC_TUNABLES=$$(sed -n 's/^Environment=GLIBC_TUNABLES=//p' packaging/lockgate.service)

.PHONY: bench
bench: $(TEST_CACHE)/venv.done $(if $(filter cluster,$(PART)),kafka-deps $(RDKAFKA_PERFORMANCE)) ## Measure the broker and a minimal program; MIB=256 for a short run, PART=groups (or throughput, lone, transactions, partitions, bucket, failover) for one part, PART=cluster for three brokers beside Apache Kafka
	$(CARGO) build $(PROFILE) $(WORKSPACE) --bins --examples
	$(TUNED) target/release/bench $(PART) $(MIB)

.PHONY: help
help:
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/\1\t\2/p' $(MAKEFILE_LIST)
