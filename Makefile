# Start with `make up` and `make test`. Both use cargo's dev profile; release files and benchmarks use the release profile.

CARGO := cargo
# With a selection of packages, shared dependencies would get other features and be compiled again.
WORKSPACE := --locked --workspace
# --examples enables the features of dev-dependencies, so this build and the tests share their artifacts.
BUILD := $(CARGO) build $(WORKSPACE) --bins --examples
BUILD_RELEASE := $(CARGO) build --release $(WORKSPACE)
# For released files, which must not get the features that the test crates enable.
BUILD_DIST := $(CARGO) build --release --locked
NEXTEST := $(CARGO) nextest run --workspace --locked
NEXTEST_WITH_TOTALS := LOCKGATE_CHECK_NEEDS=1 scripts/test-totals target/nextest/totals/junit.xml $(NEXTEST) --profile totals
# The tests of `make test`. In tests/e2e/needs.txt these may need only `venv` and `providers`.
EVERYDAY_TESTS := not binary(e2e) \
	| test(/^security::access::/) \
	| test(=clients::libraries::confluent_kafka) \
	| test(/^cluster::failover::(consume_waits_for_a_failover|transactions_span_all_brokers)/) \
	| test(/^(console_pages|schema_registry::page|mirrors::stop)::/) \
	| test(/^provider::topic::/) \
	| test(/^deployment::modules::/) \
	| test(/^released::format::/)
# The tests of `make test-slow`, which CI has no time for. `make test-rest` runs those that are in neither list.
SLOW_TESTS := binary(e2e) & ( \
	test(/^(cluster::faults|incidents::healthy|bench::failover|console::pages_work)/) \
	| test(/^compatibility::(conformance::|tools::tools_print)/) \
	| test(/^mirror_maker::/) \
	| test(/^provider::(interrupted_apply::|company::|size::plan_of_many|examples::every_example_applies)/) \
	| test(/^broker::hostile::(malformed_frames|thousands_of_idle)/) \
	| test(/^clients::(streams::streams_group_counts|java::client_certificate|libraries::java_3_9)/) \
	| test(/^security::company_pki::brokers_trust/) \
	| test(/^schema_registry::topic::ten_thousand/))

# Programs in Rust, as .cache/NAME/VERSION/bin/NAME.
NEXTEST_BIN := .cache/cargo-nextest/0.9.132/bin/cargo-nextest
MACHETE_BIN := .cache/cargo-machete/0.9.1/bin/cargo-machete
DENY_BIN := .cache/cargo-deny/0.19.0/bin/cargo-deny
MDBOOK_BIN := .cache/mdbook/0.5.2/bin/mdbook

# scripts/requirements installs Terraform in .cache/bin, and Rust in ~/.cargo/bin.
export PATH := $(CURDIR)/.cache/bin:$(CURDIR)/$(dir $(NEXTEST_BIN)):$(HOME)/.cargo/bin:$(PATH)
# Terraform, Packer and checkov do not check for updates.
export CHECKPOINT_DISABLE := 1
export CKV_SKIP_PACKAGE_UPDATE_CHECK := true
# Python compiles the modules that it imports, which are few of those that pip installs.
export PIP_COMPILE := 0
# Downloads are kept with what they were installed into, and not in the home folder.
export PIP_CACHE_DIR ?= $(CURDIR)/.cache/pip
export MAMBA_ROOT_PREFIX ?= $(CURDIR)/.cache/mamba
export RUSTC_WRAPPER ?= $(CURDIR)/scripts/rustc-wrapper
MAKEFLAGS += --no-print-directory

include tests/tests.mk

# With an example, cargo enables the features of dev-dependencies, so `make test` can use all that this has built.
# Many users have addresses in the environment variable BROKERS.
.PHONY: up
up: ## Start a secured broker on this machine, with topics, users and ACLs created by Terraform; BROKERS=3 starts a cluster
	@scripts/requirements terraform
	@$(CARGO) build $(WORKSPACE) --bin lockgate --example manual
	@BROKERS=$(if $(filter command line,$(origin BROKERS)),$(BROKERS),$(filter 2 3 4 5 6 7 8 9,$(BROKERS))) scripts/up

.PHONY: down
down: ## Stop these brokers and keep their data
	@scripts/down

# Without make's job server, cargo uses all cores.
.PHONY: build
build: ## Build all programs and tests
	MAKEFLAGS= $(CARGO) build $(WORKSPACE) --all-targets

# The tests have time limits, so nothing runs beside them.
.PHONY: test
test: ## Run all unit tests, and the end-to-end tests that show each part at work; needs no root
	@scripts/requirements terraform python
	@echo "Building the programs and tests, and installing the test runner, a Kafka client and Terraform providers in .cache"
	@scripts/timed "make test: build and install" $(MAKE) -j2 timed-build everyday-install
	@echo "Running the tests"
	@$(NEXTEST_WITH_TOTALS) -E '$(EVERYDAY_TESTS)'

.PHONY: everyday-install
everyday-install: $(NEXTEST_BIN) need-venv timed-providers

# The packages come first, because some unit tests skip what is not installed.
.PHONY: test-all
test-all: requirements ## Run all that CI checks: make test, most other end-to-end tests and the linters; installs system packages
	@$(MAKE) lint-fast
	@$(MAKE) test
	@$(MAKE) test-rest

# In CI, clippy's driver has linted the code while it compiled it.
RUST_LINTS := $(if $(filter clippy-driver,$(RUSTC_WORKSPACE_WRAPPER)),build,check)

.PHONY: test-rest
test-rest: requirements ## Run what make test-all adds to make lint-fast and make test
	@scripts/timed "the rest: install and lint" $(MAKE) -j2 timed-$(RUST_LINTS) test-clients-install
	@$(BUILD)
	@scripts/timed "the rest: Rust tests" env $(NEXTEST_WITH_TOTALS) -E 'not ($(EVERYDAY_TESTS) | $(SLOW_TESTS))'
	@scripts/timed "the rest: other tests" $(MAKE) -j3 --output-sync=recurse MODULE_TESTS=rest \
		$(addprefix timed-,test-terraform test-cloud-folder test-team test-container test-up test-azure test-s3 test-permissions lint-tests lint-rustdoc)

.PHONY: test-slow
test-slow: $(NEXTEST_BIN) test-deps conformance-deps providers ## Run the end-to-end tests that make test-all leaves out, such as random faults and the console in a browser
	$(BUILD)
	@$(NEXTEST_WITH_TOTALS) -E '$(SLOW_TESTS)'

# The caches of Maven and npm do not support concurrent use, so their users run in sequence. Code of other projects is not linted.
test-clients-install lint-fast: export RUSTC_WORKSPACE_WRAPPER :=
.PHONY: test-clients-install
test-clients-install:
	@$(MAKE) -j1 timed-test-deps $(AZURITE)/$(AZURITE_VERSION).done

# The quickest checks come first.
.PHONY: lint-fast
lint-fast: requirements-lint ## Run all checks that need no build: formats, linters, the manual's links, and dependencies
	$(CARGO) fmt --all --check
	@$(MAKE) -j1 $(addprefix timed-,lint-version lint-python lint-shell lint-terraform lint-workflows lint-docs machete deny test-scripts)
	@$(MAKE) -j1 $(addprefix timed-,lint-ansible lint-packer checkov)

# These compute the most, and would slow down the brokers of the others.
timed-test-terraform timed-test-cloud-folder timed-test-container timed-lint-rustdoc: NICE := nice
timed-%:
	@$(NICE) scripts/timed $* $(MAKE) $*

.PHONY: test-release
test-release: $(NEXTEST_BIN) ## Run all seven suites in turn, and print a table; takes ten hours and needs root. ONLY="clients lab" selects suites or targets
	@scripts/test-release $(ONLY)

.PHONY: check
check: requirements-lint ## Check types and lints of all Rust code without building it
	$(CARGO) clippy $(WORKSPACE) --all-targets -- -D warnings

.PHONY: check-macos
check-macos: ## Check that the command line and the provider compile for macOS
	scripts/check-macos

.PHONY: unit
unit: $(NEXTEST_BIN) ## Run the unit tests; NAME=retention runs those whose path contains it
	$(NEXTEST) --lib $(NAME)

.PHONY: e2e
e2e: $(NEXTEST_BIN) ## Run the end-to-end tests, and install what they need; NAME=quotas runs those whose path contains it
	@scripts/requirements terraform python
	$(BUILD)
	@$(CARGO) nextest list $(WORKSPACE) --test '*' $(NAME) --message-format oneline >target/e2e-tests
	@$(MAKE) requirements-terraform $$(scripts/test-needs <target/e2e-tests)
	LOCKGATE_CHECK_NEEDS=1 $(NEXTEST) --test '*' $(NAME)

.PHONY: docs
docs: $(NEXTEST_BIN) ## Update the pages that are generated from the code
	$(BUILD)
	LOCKGATE_WRITE_DOCS=1 $(NEXTEST) -E 'test(/page_is_current|registry_docs/)'

.PHONY: manual
manual: $(MDBOOK_BIN) ## Build the manual as a site with navigation and search in target/manual, and check its links
	scripts/manual $(MDBOOK_BIN)

.PHONY: lint-docs
lint-docs: manual ## Check the manual's links, and its figures against the benchmarks' data
	scripts/figures --check

.PHONY: lint-rustdoc
lint-rustdoc: ## Check the links in the comments of all crates, as cargo doc with private items does
	RUSTDOC=$(CURDIR)/scripts/rustdoc-check $(CARGO) test $(WORKSPACE) --doc --no-fail-fast

.PHONY: lint-tests
lint-tests: $(NEXTEST_BIN) ## Check that every ignored test belongs to a suite
	scripts/test-release --check

.PHONY: test-scripts
test-scripts: ## Test the scripts that run the suites and the benchmarks
	$(PYTHON) -m unittest discover --quiet --start-directory tests/scripts

.PHONY: version
version: ## Print the version; VERSION=1.2.3 sets it in all files
	@scripts/version $(if $(filter command line,$(origin VERSION)),$(VERSION))

.PHONY: lint
lint: check lint-ansible lint-packer ## Lint Rust, Ansible and Packer code; warnings are errors

.PHONY: lint-version
lint-version: ## Check that all files have the same version
	scripts/version --check

.PHONY: lint-shell
lint-shell: requirements-shellcheck ## Lint all shell scripts
	grep -rIlE --exclude='*.rs' --exclude-dir=target --exclude-dir='.?*' '^#!.*(bash|sh)$$' . | xargs shellcheck --external-sources --severity=warning

.PHONY: lint-terraform
lint-terraform: requirements-terraform requirements-shellcheck requirements-systemd $(RUFF)/$(RUFF_VERSION).done ## Check the format of the Terraform modules, the programs and units in their templates, and that they know all settings of the broker
	terraform fmt -recursive -check terraform
	PATH=$(CURDIR)/$(RUFF)/bin:$$PATH scripts/lint-templates
	scripts/module-tables --check

ACTIONLINT := .cache/actionlint/1.7.12

.PHONY: lint-workflows
lint-workflows: $(ACTIONLINT)/bin/actionlint ## Lint the workflows for GitHub
	$< .github/workflows/*.yml

$(ACTIONLINT)/bin/actionlint:
	{ command -v micromamba >/dev/null && \
		micromamba create --quiet --yes --prefix $(CURDIR)/$(ACTIONLINT) --channel conda-forge actionlint=$(notdir $(ACTIONLINT)); } || \
		GOBIN=$(CURDIR)/$(@D) go install github.com/rhysd/actionlint/cmd/actionlint@v$(notdir $(ACTIONLINT))

.PHONY: deny
deny: $(DENY_BIN) ## Check licences, sources and banned crates
	$(DENY_BIN) --all-features check licenses bans sources

.PHONY: advisories
advisories: $(DENY_BIN) ## Check the dependencies against RustSec's database, which is downloaded
	$(DENY_BIN) --all-features check advisories

.PHONY: machete
machete: $(MACHETE_BIN) ## Check for unused dependencies
	$(MACHETE_BIN)

# Compiling these takes minutes even without optimization, so conda-forge's builds are tried first.
$(NEXTEST_BIN) $(MACHETE_BIN) $(DENY_BIN) $(MDBOOK_BIN): ROOT = $(CURDIR)/$(@D:/bin=)
$(NEXTEST_BIN) $(MACHETE_BIN) $(DENY_BIN) $(MDBOOK_BIN):
	@echo "Installing $(@F) in $(ROOT)"
	@{ command -v micromamba >/dev/null && \
		micromamba create --quiet --yes --prefix $(ROOT) --channel conda-forge $(@F)=$(notdir $(ROOT)); } || \
		RUSTC_WORKSPACE_WRAPPER= CARGO_PROFILE_DEV_DEBUG=0 \
		$(CARGO) install --quiet --root $(ROOT) --debug --locked --version $(notdir $(ROOT)) $(@F)

.PHONY: providers
providers: requirements-terraform requirements-python ## Install the clouds' Terraform providers and stand-ins for tests in .cache/providers
	scripts/install-providers

.PHONY: test-up
test-up: ## Run `make up` and the commands in README and docs in separate folders
	@scripts/requirements terraform kcat
	$(BUILD)
	@scripts/test-up
	@scripts/test-docs

.PHONY: test-pipelines
test-pipelines: $(TERRAFORM_VERSIONS)/opentofu-1.11.5.done $(TERRAFORM_VERSIONS)/terragrunt-1.0.6.done ## Run docs/pipelines.md with the static program where there is no glibc; needs root
	@scripts/requirements terraform pipelines dist
	$(BUILD)
	scripts/static target/static/lockgate $(WORKSPACE) --bin lockgate --example manual
	scripts/test-pipelines target/static/lockgate $(TERRAFORM_VERSIONS)

# Other targets that rustup has installed. `make check-macos` adds one that Linux cannot link.
HOST := $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
OTHER_TARGETS ?= $(filter-out $(HOST) %-musl $(if $(findstring linux,$(HOST)),%-apple-darwin),$(shell rustup target list --installed 2>/dev/null))

# Writes manual pages and shell completions. It is not shipped, so the dev profile is enough.
MANUAL := target/debug/examples/manual

.PHONY: dist
dist: ## Build the files of a release in target/dist, with checksums (signed with GPG_KEY=...): programs, deb and rpm, and the provider for the Terraform registry
	@scripts/requirements dist
	$(BUILD_DIST) --package lockgate --bin lockgate
	$(CARGO) build $(WORKSPACE) --example manual
	@for target in $(OTHER_TARGETS); do \
		$(BUILD_DIST) --package lockgate --bin lockgate --target $$target || exit 1; \
	done
	scripts/static target/static/linux_$$(dpkg --print-architecture) --release --locked --package lockgate --bin lockgate
	@scripts/dist $(OTHER_TARGETS)
	@LOCKGATE_MANUAL=$${LOCKGATE_MANUAL:-$(MANUAL)} scripts/package
	@for target in $(filter %-linux-gnu,$(OTHER_TARGETS)); do \
		LOCKGATE_BIN=target/$$target/release LOCKGATE_MANUAL=$${LOCKGATE_MANUAL:-$(MANUAL)} scripts/package || exit 1; \
	done
	@scripts/download

.PHONY: container
container: requirements-container ## Build the container image, target/dist/lockgate-image.tar
	$(BUILD_DIST) --package lockgate --bin lockgate
	@scripts/container

# The image for tests, in a folder of its own so that it is not mistaken for a release.
.PHONY: container-dev
container-dev: requirements-container
	$(BUILD)
	@LOCKGATE_BIN=target/debug DIST=$${DIST:-target/debug/dist} COMPRESSION=1 scripts/container

# Zig links for the glibc of older systems, and for other processors.
ZIG := .cache/zig
PORTABLE ?= x86_64-unknown-linux-gnu
PORTABLE_GLIBC := 2.34

.PHONY: portable
portable: $(ZIG)/done ## Build the packages for systems with glibc 2.34, also on a newer one; PORTABLE=aarch64-unknown-linux-gnu builds them for ARM
	@scripts/requirements dist
	$(CARGO) build $(WORKSPACE) --example manual
	PATH=$(CURDIR)/$(ZIG)/bin:$$PATH \
		cargo-zigbuild zigbuild --release --locked --package lockgate --bin lockgate --target $(PORTABLE).$(PORTABLE_GLIBC)
	LOCKGATE_BIN=target/$(PORTABLE)/release LOCKGATE_MANUAL=$(MANUAL) scripts/package

$(ZIG)/done:
	@scripts/requirements python
	python3 -m venv $(ZIG)
	$(ZIG)/bin/pip install --quiet --disable-pip-version-check cargo-zigbuild==0.25.1 ziglang==0.17.1
	@touch $@

# The service's glibc settings, for all benchmarks.
TUNED = GLIBC_TUNABLES=$$(sed -n 's/^Environment=GLIBC_TUNABLES=//p' packaging/lockgate.service)

ROW_OPTIONS = $(if $(ROWS),--rows "$(ROWS)") $(if $(MIB),--mib $(MIB)) $(if $(MINUTES),--minutes $(MINUTES))

BENCH_PART = $(or $(PART),cluster)
BENCH_NEEDS_cluster = kafka-deps $(RDKAFKA_PERFORMANCE) $(TEST_CACHE)/franz_go_small
BENCH_NEEDS_failover = failover-deps
BENCH_NEEDS_interfaces = tools-deps requirements-kcat requirements-terraform $(ANSIBLE)/done
BENCH_NEEDS_ordinary = kafka-deps streams-deps requirements-traffic
BENCH_NEEDS_zones = java-deps

.PHONY: bench
bench: $(TEST_CACHE)/venv.done $(BENCH_NEEDS_$(firstword $(BENCH_PART))) ## Measure three brokers beside Apache Kafka, or PART=sustained, catch-up, scaling or ordinary, all with ROWS, MIB, MINUTES; PART=interfaces with ROWS; or PART=partitions, bucket, failover or zones
	$(BUILD_RELEASE) --bin lockgate --bin terraform-provider-lockgate --bin bench
	$(TUNED) target/release/bench $(BENCH_PART) $(if $(filter partitions bucket,$(PART)),$(MIB),$(ROW_OPTIONS))

EVERYDAY_TARGETS := up down build lint-fast check unit e2e test test-all test-release repeat docs interfaces help-all

.PHONY: help help-all
help:
	@for target in $(EVERYDAY_TARGETS); do printf '%-14s' $$target; sed -n "s/^$$target:.*[#]# //p" $(MAKEFILE_LIST); done

help-all: ## List all targets
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/\1\t\2/p' $(MAKEFILE_LIST)
