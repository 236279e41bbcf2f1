# Tools and clients that the tests need besides cargo, in pinned versions under .cache/.

PYTHON ?= python3
# .python-version names 3.14, because lz4, which kafka-python needs, has no wheel for 3.15.
NEW_VENV := $(PYTHON) -m venv --clear
TEST_CACHE := .cache
TEST_VENV := $(TEST_CACHE)/venv
CLIENTS := tests/clients
# Python caches compiled modules there, even if the environment turns caching off: the tests start it hundreds of times.
export PYTHONPYCACHEPREFIX := $(CURDIR)/$(TEST_CACHE)/pycache
unexport PYTHONDONTWRITEBYTECODE
# These tools run for seconds, which is too short for the JVM's optimizing compiler to pay off.
export MAVEN_OPTS ?= -XX:TieredStopAtLevel=1 -XX:+UseSerialGC
JAVAC := javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC
# For clients that no benchmark uses: without optimization and debug information.
QUICK_GO_BUILD := GOGC=400 go build -gcflags='all=-N -l -dwarf=false' -ldflags=-w
# Runs the end-to-end tests whose path contains one of the words that follow.
E2E = $(NEXTEST) --test e2e
# Without time limits, and with the output of each test.
LONG_E2E = $(E2E) --profile long
# For long tests that mostly wait, and measure nothing.
THREE_AT_ONCE := NEXTEST_TEST_THREADS=3
STORE_TESTS = $(NEXTEST) --lib --run-ignored only -E 'package(lockgate-store-bucket) & test(conforms_at_a_url)'

screenshots test-console-proxy test-console-failures bench-console interfaces test-long test-cluster test-azure test-google test-s3 test-seaweedfs simulate provider-access lab \
	conformance-kafka: $(NEXTEST_BIN)

# These draw a new seed for each run; all other targets use a fixed one. A failed test prints the command that repeats it.
NEW_SEED := $(shell od -An -N4 -tu4 /dev/urandom | tr -d ' ')
test-long test-cluster test-share-faults test-mirrors test-backups simulate simulate-shards lab lab-terraform: export LOCKGATE_SEED ?= $(NEW_SEED)

.PHONY: repeat
repeat: $(NEXTEST_BIN) ## Run the test NAME, also a long one, with its output; LOCKGATE_SEED=7 sets the seed
	$(BUILD)
	$(NEXTEST) --profile long --run-ignored all -E 'test(=$(NAME))'

.PHONY: requirements
requirements: requirements-test

# Checks the machine's requirements for a part of the tests.
requirements-%:
	@scripts/requirements $*

.PHONY: test-deps
test-deps: requirements $(TEST_CACHE)/venv.done $(TEST_CACHE)/node.done $(TEST_CACHE)/sarama_client $(TEST_CACHE)/franz_go_steps $(TEST_CACHE)/kafka_go_client java-deps streams-deps kafka-deps tools-deps mirror-deps serializer-deps $(TEST_CACHE)/browser.done

# What tests/e2e/needs.txt names: the first part of a path in .cache, or a part of scripts/requirements.
need-ansible: $(TEST_CACHE)/ansible/done ;
need-browser: $(TEST_CACHE)/browser.done ;
need-conformance: conformance-deps ;
need-franz_go_steps: $(TEST_CACHE)/franz_go_steps ;
need-java: java-deps ;
need-kafka: kafka-deps ;
need-kafka_go_client: $(TEST_CACHE)/kafka_go_client ;
need-mirror: mirror-deps ;
need-node: $(TEST_CACHE)/node.done ;
need-providers: providers ;
need-sarama_client: $(TEST_CACHE)/sarama_client ;
need-serializers: serializer-deps ;
need-streams: streams-deps ;
need-tools: tools-deps ;
need-venv: $(TEST_CACHE)/venv.done ;
need-%:
	@scripts/requirements $*

$(TEST_CACHE)/venv.done: $(CLIENTS)/python/requirements.txt .python-version | requirements-python
	@mkdir -p $(TEST_CACHE)
	$(NEW_VENV) $(TEST_VENV)
	$(TEST_VENV)/bin/pip install --quiet --disable-pip-version-check -r $<
	@touch $@

# npm looks for node_modules in the program's folder and above, so the program is installed there.
$(TEST_CACHE)/node.done: $(CLIENTS)/node/package-lock.json $(CLIENTS)/node/kafkajs_client.js | requirements-node
	@mkdir -p $(TEST_CACHE)/node
	cp $(CLIENTS)/node/package.json $(CLIENTS)/node/package-lock.json $(CLIENTS)/node/kafkajs_client.js $(TEST_CACHE)/node/
	cd $(TEST_CACHE)/node && npm ci --silent --no-audit --no-fund
	@touch $@

# Debian's sarama is found through GOPATH; its zstd binding warns about a deprecated call.
$(TEST_CACHE)/sarama_client: $(wildcard $(CLIENTS)/go/sarama_client/*.go) | requirements-sarama
	@mkdir -p $(TEST_CACHE)
	cd $(CLIENTS)/go/sarama_client && GOFLAGS= GO111MODULE=off GOPATH=/usr/share/gocode CGO_CFLAGS=-Wno-deprecated-declarations \
		$(QUICK_GO_BUILD) -o $(CURDIR)/$@ .

$(TEST_CACHE)/franz_go_producer: $(wildcard $(CLIENTS)/failover/go/*) | requirements-go
	@mkdir -p $(@D)
	cd $(CLIENTS)/failover/go && go build -o $(CURDIR)/$@ .

$(TEST_CACHE)/franz_go_small: $(CLIENTS)/failover/go/small/main.go $(CLIENTS)/failover/go/go.sum | requirements-go
	@mkdir -p $(@D)
	cd $(CLIENTS)/failover/go && go build -o $(CURDIR)/$@ ./small

$(TEST_CACHE)/franz_go_steps: $(wildcard $(CLIENTS)/steps/go/*) | requirements-go
	@mkdir -p $(@D)
	cd $(CLIENTS)/steps/go && $(QUICK_GO_BUILD) -o $(CURDIR)/$@ .

$(TEST_CACHE)/franz_go_gaps: $(CLIENTS)/steps/go/gaps/main.go $(CLIENTS)/steps/go/go.sum | requirements-go
	@mkdir -p $(@D)
	cd $(CLIENTS)/steps/go && $(QUICK_GO_BUILD) -o $(CURDIR)/$@ ./gaps

$(TEST_CACHE)/kafka_go_client: $(wildcard $(CLIENTS)/go/kafka_go_client/*) | requirements-go
	@mkdir -p $(@D)
	cd $(CLIENTS)/go/kafka_go_client && $(QUICK_GO_BUILD) -o $(CURDIR)/$@ .

.PHONY: failover-deps
failover-deps: kafka-deps java-deps $(TEST_CACHE)/franz_go_producer

$(TEST_CACHE)/browser.done: tests/browser/package.json tests/browser/package-lock.json | requirements-browser
	@mkdir -p $(TEST_CACHE)/browser
	cp $^ $(TEST_CACHE)/browser/
	cd $(TEST_CACHE)/browser && npm ci --silent --no-audit --no-fund
	@touch $@

.PHONY: screenshots
screenshots: $(TEST_CACHE)/browser.done ## Test the console in a browser, with pictures of all pages in target/screenshots, and update docs/images
	$(BUILD)
	SCREENSHOTS=$(CURDIR)/target/screenshots $(E2E) -E 'test(/^console::/)'
	for image in docs/images/*.png; do cp target/screenshots/$${image##*/} $$image || exit 1; done

.PHONY: test-console-proxy
test-console-proxy: $(TEST_CACHE)/browser.done requirements-nginx requirements-ssh ## Test the console in a browser behind nginx, with TLS and under a sub-path
	$(BUILD)
	$(LONG_E2E) --run-ignored only -E 'test(/^console::pages_work_behind/)'

.PHONY: test-console-failures
test-console-failures: $(TEST_CACHE)/browser.done ## Test the console in a browser while brokers are killed, hang and are replaced
	$(BUILD)
	$(LONG_E2E) --run-ignored only -E 'test(/^console::pages_stay_true/)'

.PHONY: bench-console
bench-console: ## Measure the console's pages with 10,000 topics; UNOPTIMIZED=1 saves the release build
	$(if $(UNOPTIMIZED),$(BUILD),$(BUILD_DIST) --package lockgate --bin lockgate)
	LOCKGATE_BIN=$(CURDIR)/target/$(if $(UNOPTIMIZED),debug,release) $(LONG_E2E) --run-ignored only -E 'test(/^console::pages_with_ten/)'

# Serializers that use the schema registry.
SERIALIZERS := $(TEST_CACHE)/serializers

.PHONY: serializer-deps
serializer-deps: $(SERIALIZERS)/python.done $(SERIALIZERS)/node.done $(SERIALIZERS)/go $(SERIALIZERS)/java.done

$(SERIALIZERS)/python.done: $(CLIENTS)/serializers/python/requirements.txt .python-version | requirements-python
	$(NEW_VENV) $(SERIALIZERS)/python
	$(SERIALIZERS)/python/bin/pip install --quiet --disable-pip-version-check -r $<
	@touch $@

$(SERIALIZERS)/node.done: $(wildcard $(CLIENTS)/serializers/node/*) | requirements-node
	@mkdir -p $(SERIALIZERS)/node
	cp $^ $(SERIALIZERS)/node/
	cd $(SERIALIZERS)/node && npm ci --silent --no-audit --no-fund
	@touch $@

$(SERIALIZERS)/go: $(wildcard $(CLIENTS)/serializers/go/*) | requirements-go
	@mkdir -p $(@D)
	cd $(CLIENTS)/serializers/go && $(QUICK_GO_BUILD) -o $(CURDIR)/$@ .

$(SERIALIZERS)/java.done: $(wildcard $(CLIENTS)/serializers/java/*) | requirements-java
	rm -rf $(SERIALIZERS)/java
	mvn --quiet --batch-mode --file $(CLIENTS)/serializers/java/pom.xml dependency:copy-dependencies \
		-DoutputDirectory=$(CURDIR)/$(SERIALIZERS)/java/lib
	$(JAVAC) -nowarn --release 25 -cp '$(SERIALIZERS)/java/lib/*' -d $(SERIALIZERS)/java/classes $(CLIENTS)/serializers/java/*.java
	@touch $@

TYPED_SCRIPTS := scripts/bench-write scripts/figures scripts/manual scripts/test-needs scripts/test-release scripts/test-totals tests/stores/free-ports

RUFF := $(TEST_CACHE)/ruff
RUFF_VERSION := 0.17.9

$(RUFF)/$(RUFF_VERSION).done: .python-version | requirements-python
	$(NEW_VENV) $(RUFF)
	$(RUFF)/bin/pip install --quiet --disable-pip-version-check ruff==$(RUFF_VERSION)
	@touch $@

.PHONY: lint-python
lint-python: $(RUFF)/$(RUFF_VERSION).done ## Lint the Python programs of the tests
	$(RUFF)/bin/ruff check --no-cache --select E9,F ansible tests packaging scripts/version scripts/module-tables $(TYPED_SCRIPTS) terraform tests/modules/keys tests/modules/machine tests/modules/pairs tests/clouds/bin/gcloud tests/kerberos/samba-domain tests/stores/slow-disk

.PHONY: interfaces
interfaces: requirements-dist need-venv ## Update the lists of released interfaces, see CONTRIBUTING.md
	$(BUILD)
	LOCKGATE_WRITE_INTERFACES=1 $(NEXTEST) -E 'binary(interfaces) | (binary(provider) & test(/^interfaces::/)) | (binary(e2e) & test(/^released::interfaces::|^deployment::package::/))'

# Factor for the duration of tests with faults, compared with `make test-all`; at most 255.
LONGER ?= 10

.PHONY: test-long
test-long: test-deps ## Test exactly-once, compaction and schema ids while brokers are killed, and a long outage of the bucket; takes many minutes
	$(BUILD)
	$(THREE_AT_ONCE) LOCKGATE_LONGER=$(LONGER) $(LONG_E2E) --run-ignored all \
		cluster::bucket::ten_minutes clients::transactions:: broker::compaction:: schema_registry::

# These mostly wait for the bucket, so they run at once.
SLOW_FAILOVERS := test(/^cluster::slow::(failovers_end|stopped_cluster).*_per_request/)

.PHONY: test-damage
test-damage: $(NEXTEST_BIN) test-deps ## Test damaged and slow buckets, little CPU, and a crash of all processes; takes 25 minutes and needs root
	$(BUILD)
	$(LONG_E2E) --run-ignored only -E 'not $(SLOW_FAILOVERS)' cluster::damage:: cluster::slow:: cluster::cloud_delays:: cluster::journal::folder:: broker::memory_limit::
	NEXTEST_TEST_THREADS=4 $(LONG_E2E) --run-ignored only -E '$(SLOW_FAILOVERS)'

.PHONY: test-expensive
test-expensive: $(NEXTEST_BIN) ## Send the most expensive request of each API beside a producer, under a cap on memory
	$(BUILD)
	$(LONG_E2E) --run-ignored all broker::expensive::

.PHONY: test-power
test-power: $(NEXTEST_BIN) $(TEST_CACHE)/venv.done requirements-volumes ## Test power cuts, a long partition and a reboot with expired keys, also with a stale or an empty disk; takes ten minutes and needs root
	$(BUILD)
	$(THREE_AT_ONCE) $(LONG_E2E) --run-ignored only cluster::journal::power::

.PHONY: test-backups
test-backups: $(NEXTEST_BIN) test-deps $(TEST_CACHE)/google ## Restore 50 points that were created under load, and copy large ones; takes a quarter of an hour
	@$(MAKE) $(AZURITE)/$(AZURITE_VERSION).done $(UPGRADE_FROM)
	$(BUILD)
	LOCKGATE_BASELINE=$(abspath $(UPGRADE_FROM)) \
		$(THREE_AT_ONCE) $(LONG_E2E) --run-ignored only -E 'not test(copy_keeps_up)' backups::
	$(LONG_E2E) --run-ignored only backups::stores::copy_keeps_up

.PHONY: test-one-address
test-one-address: $(NEXTEST_BIN) test-deps requirements-haproxy $(TEST_CACHE)/sarama_transactions ## Test four clients behind HAProxy while brokers come and go, logins, and the cost of forwarding; needs root
	$(BUILD)
	LOCKGATE_LONGER=3 $(LONG_E2E) --run-ignored only one_address::

$(TEST_CACHE)/sarama_transactions: $(wildcard $(CLIENTS)/go/sarama_transactions/*) | requirements-go
	cd $(CLIENTS)/go/sarama_transactions && go build -o $(CURDIR)/$@ .

.PHONY: test-cluster
test-cluster: test-deps requirements-traffic ## Test all clients with three brokers on an S3 emulator while brokers are killed, and Kafka Streams while partitions move
	$(BUILD)
	LOCKGATE_BROKERS=3 LOCKGATE_ON_STORE=1 $(LONG_E2E) -E 'test(/^clients::(libraries|groups|java|request_order|streams|streams_recipes|transactions)::/)'
	LOCKGATE_ON_STORE=1 $(LONG_E2E) --run-ignored only clients::streams::
	$(LONG_E2E) --run-ignored only cluster::auto:: schema_registry::flushes::
	NEXTEST_TEST_THREADS=1 $(LONG_E2E) --run-ignored only cluster::bill:: cluster::balancing::
	LOCKGATE_BROKERS=3 LOCKGATE_ON_STORE=1 $(LONG_E2E) --run-ignored all clients::rebalances::
	$(LONG_E2E) --run-ignored only clients::rebalances::

# Azure Blob Storage, emulated on this machine.
AZURITE := $(TEST_CACHE)/azurite
AZURITE_VERSION := 3.38.0

.PHONY: test-azure
test-azure: $(AZURITE)/$(AZURITE_VERSION).done ## Run the storage tests on Azure Blob Storage, emulated by azurite
	node tests/stores/azurite.js $(AZURITE) $(STORE_TESTS)

$(AZURITE)/$(AZURITE_VERSION).done: | requirements-node
	@mkdir -p $(AZURITE)
	cd $(AZURITE) && npm install --silent --no-audit --no-fund azurite@$(AZURITE_VERSION)
	@touch $@

.PHONY: test-google
test-google: $(TEST_CACHE)/google ## Run the storage tests on an emulator of Google Cloud Storage
	$(TEST_CACHE)/google $(STORE_TESTS)

$(TEST_CACHE)/google: $(wildcard tests/stores/google/*) | requirements-go
	@mkdir -p $(TEST_CACHE)
	cd tests/stores/google && go build -o $(CURDIR)/$@ .

.PHONY: test-modules test-terraform
test-modules: checkov test-terraform ## Test the Terraform modules and examples, and the output of lockgate init

test-terraform: providers
	$(BUILD)
	scripts/test-modules

# Runs the following command for each cloud in the argument. They run at the same time, because the providers mostly wait.
for_clouds = printf '%s\n' $(1) | xargs -P 0 -n 1

.PHONY: test-cloud-examples
test-cloud-examples: providers requirements-clouds ## Apply the examples for Azure and Google Cloud with the real providers, against mocks
	$(BUILD)
	$(call for_clouds,azure gcp) tests/clouds/examples

.PHONY: test-module-pairs
test-module-pairs: providers requirements-clouds ## Apply each pair of options of the modules for Azure and Google Cloud; test-aws has those for AWS
	$(BUILD)
	$(call for_clouds,azure gcp) tests/modules/pairs $(CURDIR)/target/debug/lockgate

.PHONY: test-team
test-team: providers requirements-clouds ## Apply a folder of lockgate init, and plan it in a second person's clone; CLOUD=azure instead of gcp
	$(BUILD)
	scripts/test-team $(CLOUD)

CHECKOV := $(TEST_CACHE)/checkov
CHECKOV_VERSION := 3.4.20

.PHONY: checkov
checkov: $(CHECKOV)/$(CHECKOV_VERSION).done ## Check the modules and examples with checkov; exceptions are in the files, with their reasons
	$(CHECKOV)/bin/checkov --directory terraform --framework terraform --skip-download --compact --quiet

$(CHECKOV)/$(CHECKOV_VERSION).done: .python-version | requirements-python
	$(NEW_VENV) $(CHECKOV)
	$(CHECKOV)/bin/pip install --quiet --disable-pip-version-check checkov==$(CHECKOV_VERSION)
	@touch $@

# AWS for Terraform, emulated on this machine.
EMULATOR := $(TEST_CACHE)/emulator

.PHONY: test-aws
test-aws: $(EMULATOR)/done providers ## Apply the folder of lockgate init and the examples for AWS to an emulator, with the real provider
	$(BUILD)
	scripts/test-aws

.PHONY: test-account test-account-emulated
test-account: ## Take a cluster through its life in a real account, which costs money: CLOUD=aws REGION=eu-central-1, after make dist
	PATH="$(CURDIR)/target/release:$$PATH" scripts/test-account $(CLOUD)

test-account-emulated: $(EMULATOR)/done providers requirements-clouds ## Run the script of test-account with the real providers, against mocks
	$(BUILD)
	$(call for_clouds,aws azure gcp) tests/account/emulated

$(EMULATOR)/done: tests/emulator/requirements.txt .python-version | requirements-python
	$(NEW_VENV) $(EMULATOR)
	$(EMULATOR)/bin/pip install --quiet --disable-pip-version-check -r $<
	@touch $@

.PHONY: test-s3
test-s3: $(TEST_CACHE)/venv.done ## Run the storage tests on an S3 emulator
	tests/stores/ministack $(TEST_VENV) $(STORE_TESTS)

.PHONY: test-permissions
test-permissions: providers ## Check the requests of brokers, command line and provider against the policies of the Terraform modules
	$(BUILD)
	$(PYTHON) tests/permissions/run.py

.PHONY: test-container
test-container: container-dev requirements-podman ## Run docs/getting-started.md in the container image
	tests/containers/image

KUBERNETES := $(TEST_CACHE)/kubernetes

.PHONY: test-kubernetes test-compose manifests
test-kubernetes: container-dev $(KUBERNETES)/done $(TEST_CACHE)/venv.done ## Test the manifests and the Helm chart on a Kubernetes node; needs root
	LAST_RELEASE=$(LAST_RELEASE) tests/containers/isolated tests/containers/node tests/containers/kubernetes

test-compose: container-dev $(KUBERNETES)/done $(TEST_CACHE)/venv.done ## Test the compose files and the example for Testcontainers; needs root
	tests/containers/isolated tests/containers/compose

.PHONY: test-chart
test-chart: $(KUBERNETES)/done ## Render the Helm chart with many values, and check them with the broker
	$(BUILD)
	tests/containers/chart

manifests: $(KUBERNETES)/done ## Write kubernetes/lockgate.yaml from the Helm chart, and copy the alerts into the chart
	cp ansible/roles/monitoring/files/lockgate.rules.yml kubernetes/chart
	$(KUBERNETES)/bin/helm template lockgate kubernetes/chart --set url=s3://my-bucket/kafka,acknowledge=journal >kubernetes/lockgate.yaml

$(KUBERNETES)/done: | requirements-kubernetes
	micromamba create --quiet --yes --prefix $(CURDIR)/$(KUBERNETES) --channel conda-forge \
		kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 etcd=3.4.16 docker-compose=5.5.1
	$(NEW_VENV) $(KUBERNETES)/venv
	$(KUBERNETES)/venv/bin/pip install --quiet --disable-pip-version-check testcontainers==4.16.0 pytest==9.2.0 confluent-kafka==2.16.2 pyyaml==6.0.5
	@touch $@

# For clusters in your own data centre.
SEAWEEDFS := $(TEST_CACHE)/seaweedfs
SEAWEEDFS_VERSION := 4.18

.PHONY: test-seaweedfs
test-seaweedfs: $(SEAWEEDFS)/bin/weed ## Run the storage tests on SeaweedFS, which also checks signatures
	tests/stores/seaweedfs $< $(STORE_TESTS)

$(SEAWEEDFS)/bin/weed:
	@command -v micromamba >/dev/null || { echo "micromamba is missing: https://mamba.readthedocs.io" >&2; exit 1; }
	micromamba create --quiet --yes --prefix $(SEAWEEDFS) --channel conda-forge seaweedfs=$(SEAWEEDFS_VERSION)

.PHONY: simulate
simulate: LONGER = 50
simulate: ## Test the cluster's logic with simulated time and networks, 10,000 seeds, and 100 brokers; LONGER=5 for 1,000
	LOCKGATE_LONGER=$(LONGER) $(NEXTEST) --lib --profile long --run-ignored all simulation

.PHONY: test-seeds
test-seeds: LONGER = 4
test-seeds: $(NEXTEST_BIN) $(TEST_CACHE)/venv.done ## Run the slowest random tests with LONGER=4 times their seeds, and count the bytes of merges
	$(BUILD)
	$(THREE_AT_ONCE) LOCKGATE_LONGER=$(LONGER) $(NEXTEST) --profile long --run-ignored all \
		-E 'test(/^crash_tests::|random_schedules|simulation::scenarios::|^cluster::faults::|^bench::scaled_down/)'

.PHONY: simulate-shards
simulate-shards: ## Test real shards in simulated time with faults and damaged objects; LOCKGATE_SEEDS=10000
	LOCKGATE_SEEDS=$${LOCKGATE_SEEDS:-10000} $(CARGO) test --locked --profile simulation --package lockgate-store-bucket --lib -- simulation:: --skip ::simulation::

SEEDS ?= $(NEW_SEED)-$(shell expr $(NEW_SEED) + 19)
# Number of parallel runs; they mostly wait.
JOBS ?= 3

.PHONY: faults
faults: $(TEST_CACHE)/venv.done requirements-faults ## Test a cluster under load with random faults, moves and changing numbers of brokers; 20 new seeds, SEEDS=1-200, or one; JOURNAL=1 for `cluster.acknowledge = "journal"` in all seeds, not only the even ones
	$(BUILD)
	target/debug/suite faults $(SEEDS) $(JOBS) $(if $(JOURNAL),--journal)

.PHONY: test-soak
test-soak: $(TEST_CACHE)/venv.done streams-deps requirements-kerberos requirements-kcat ## Run three brokers for two hours with all kinds of clients, restarts and moves; MINUTES=10 only checks that nothing is lost
	$(BUILD)
	target/debug/suite soak $(MINUTES)

.PHONY: test-share-faults
test-share-faults: $(NEXTEST_BIN) ## Kill workers of a share group and brokers at random, on one broker and on three with a journal; LONGER=1 for a short run
	$(BUILD)
	LOCKGATE_LONGER=$(LONGER) $(LONG_E2E) --run-ignored all share_workers::faults::

# The commit of the release before this one, and its program.
LAST_RELEASE := a43feec9
LAST_RELEASE_FOLDER := $(TEST_CACHE)/releases/$(LAST_RELEASE)
UPGRADE_FROM := $(or $(BASELINE),$(LAST_RELEASE_FOLDER)/lockgate)

.PHONY: test-upgrade
test-upgrade: $(NEXTEST_BIN) $(UPGRADE_FROM) $(TEST_CACHE)/venv.done requirements-kcat ## Test a rolling upgrade from the release before under load, with and without the journal; builds that release unless BASELINE=path/to/lockgate
	$(BUILD)
	target/debug/suite upgrade $(UPGRADE_FROM)
	target/debug/suite upgrade $(UPGRADE_FROM) --journal
	LOCKGATE_BASELINE=$(abspath $(UPGRADE_FROM)) $(LONG_E2E) --run-ignored only cluster::journal::upgrade:: security::passwords::

.PHONY: test-clouds test-cloud-folder test-applies
test-clouds: $(UPGRADE_FROM) $(EMULATOR)/done providers requirements-clouds ## Change each input of a running cluster with the real providers of all clouds, against mocks; NAME=gcp/all selects tests
	$(BUILD)
	tests/clouds/run.py --released $(UPGRADE_FROM) $(if $(SHORT),--short) '$(NAME)'

test-cloud-folder: providers requirements-clouds ## Apply and destroy a default folder with Google's real provider, against a mock
	$(BUILD)
	tests/clouds/run.py gcp/default/destroy

# They wait much of the time.
test-applies: $(UPGRADE_FROM) $(EMULATOR)/done providers requirements-clouds ## Run test-aws, test-clouds, test-cloud-examples and test-module-pairs at the same time
	@$(MAKE) -j4 $(addprefix timed-,test-aws test-clouds test-cloud-examples test-module-pairs)

.PHONY: test-drill
test-drill: $(NEXTEST_BIN) $(UPGRADE_FROM) $(TEST_CACHE)/venv.done requirements-faults requirements-kcat requirements-volumes ## Run seven routine operations under load, each with six faults; builds the release before unless BASELINE=path/to/lockgate
	$(BUILD)
	NEXTEST_TEST_THREADS=4 LOCKGATE_BASELINE=$(abspath $(UPGRADE_FROM)) $(LONG_E2E) --run-ignored all -E 'test(/^drill::/)'

.PHONY: random-drill
random-drill: $(NEXTEST_BIN) $(TEST_CACHE)/venv.done requirements-kcat requirements-volumes ## Run random sequences of an operator's commands, power cuts and partitions under load, with their output in target/drill; needs root; 20 new seeds, SEEDS=1-50, or one
	$(BUILD) --test e2e
	@mkdir -p target/drill
	@seq $(firstword $(subst -, ,$(SEEDS))) $(lastword $(subst -, ,$(SEEDS))) | xargs -P $(JOBS) -I % sh -c \
		'if LOCKGATE_SEED=% $(LONG_E2E) drill::random::first_seed >target/drill/%.log 2>&1; then echo "seed % passed"; else echo "seed % failed"; exit 1; fi'

.PHONY: test-incidents
test-incidents: $(NEXTEST_BIN) need-java $(UPGRADE_FROM) $(TEST_CACHE)/venv.done requirements-faults requirements-kcat requirements-prometheus requirements-alertmanager requirements-terraform ## Cause incidents beside Prometheus and Alertmanager, and follow the first alert's runbook; builds the release before unless BASELINE=path/to/lockgate
	$(BUILD)
	$(THREE_AT_ONCE) LOCKGATE_BASELINE=$(abspath $(UPGRADE_FROM)) $(LONG_E2E) --run-ignored all -E 'test(/^incidents::/) - test(/::healthy::/)'

.PHONY: test-company
test-company: $(NEXTEST_BIN) streams-deps tools-deps requirements-kcat requirements-prometheus ## Run a healthy company for half an hour beside Prometheus, and a consumer that hangs, with the alerts' real waits
	$(BUILD)
	NEXTEST_TEST_THREADS=2 $(LONG_E2E) --run-ignored only incidents::healthy::

# Only the program is kept: its build takes gigabytes.
$(LAST_RELEASE_FOLDER)/lockgate:
	@mkdir -p $(@D)
	source=$$(mktemp -d) && trap 'rm -rf "$$source"' EXIT && git archive --output $$source/source.tar $(LAST_RELEASE) && \
		tar -xf $$source/source.tar -C $$source && \
		$(CARGO) build $(WORKSPACE) --manifest-path $$source/Cargo.toml --target-dir $$source/target --bin lockgate && \
		cp $$source/target/debug/lockgate $@

test-kubernetes: $(LAST_RELEASE_FOLDER)/lockgate-image.tar
$(LAST_RELEASE_FOLDER)/lockgate-image.tar: $(LAST_RELEASE_FOLDER)/lockgate | requirements-container
	LOCKGATE_BIN=$(@D) DIST=$(@D) COMPRESSION=1 scripts/container

.PHONY: provider-access
provider-access: requirements-terraform requirements-kcat requirements-ssh kafka-deps ## Run the provider's tests with each kind of access to the cluster; in make test-all only the lifecycle test does
	$(BUILD)
	for access in password certificate tunnel; do \
		LOCKGATE_ACCESS=$$access $(E2E) -E 'test(/^provider::/) - test(/^provider::(examples|export|fleet_resource|interrupted_apply|migration|size)::/)' || exit 1; \
	done

.PHONY: provider-size
provider-size: requirements-terraform ## Measure the Terraform provider with 10,000 topics and ACLs; SIZE="1000 10" for a short run
	$(BUILD_RELEASE) --bin lockgate --bin terraform-provider-lockgate --bin bench
	target/release/bench provider-size $(SIZE)

# Seconds for each fuzz target.
FUZZ_SECONDS ?= 60
# `none` shortens the build, and needs no nightly compiler.
FUZZ_SANITIZER ?= address
FUZZ = cargo$(if $(filter none,$(FUZZ_SANITIZER)),, +nightly) fuzz
FUZZ_OPTIONS = --fuzz-dir fuzz --sanitizer $(FUZZ_SANITIZER)
FUZZ_TARGETS ?= $(basename $(notdir $(wildcard fuzz/fuzz_targets/*.rs)))

# Unless targets are selected, one build of all of them comes first, which uses all cores.
.PHONY: fuzz
fuzz: ## Feed random input to all parsers; FUZZ_SECONDS=60 for each; the sanitizer needs a current nightly compiler
	@command -v cargo-fuzz >/dev/null || cargo install --locked cargo-fuzz
	$(if $(filter file,$(origin FUZZ_TARGETS)),$(FUZZ) build $(FUZZ_OPTIONS))
	for target in $(FUZZ_TARGETS); do \
		$(FUZZ) run $(FUZZ_OPTIONS) $$target -- -max_total_time=$(FUZZ_SECONDS) -rss_limit_mb=2048 -max_len=4096 || exit 1; \
	done

# Test machines with systemd, and Ansible to configure them.
LAB := $(TEST_CACHE)/lab
ANSIBLE := $(TEST_CACHE)/ansible
CONNECT := $(TEST_CACHE)/connect
# Runs each test in a network namespace of its own.
LAB_E2E = $(LONG_E2E) --run-ignored all --config 'target.$(HOST).runner="tests/lab/isolated"'

.PHONY: lab
lab: lab-deps $(UPGRADE_FROM) requirements-alertmanager ## Test the Ansible playbooks and lockgate fleet on machines with systemd while clients are connected
	$(BUILD)
	NEXTEST_TEST_THREADS=2 LOCKGATE_BASELINE=$(abspath $(UPGRADE_FROM)) $(LAB_E2E) -E 'not test(/^deployment::playbooks::modules::/)' \
		deployment::playbooks:: deployment::fleet:: deployment::guards:: deployment::init:: deployment::journal::

.PHONY: lab-terraform
lab-terraform: $(NEXTEST_BIN) lab-deps ## Test the modules' user data and the resource lockgate_fleet on machines with systemd
	$(BUILD)
	NEXTEST_TEST_THREADS=4 $(LAB_E2E) deployment::clouds:: provider::fleet_resource::

# Disk image with Debian, from which machine images are built.
IMAGE := $(TEST_CACHE)/image

.PHONY: image
image: $(IMAGE)/base.qcow2 $(ANSIBLE)/done requirements-image ## Build a machine image with Packer and qemu, and start three machines from it; takes minutes, less with QEMU_ACCELERATOR=kvm
	$(BUILD)
	strip -o $(IMAGE)/lockgate target/debug/lockgate
	PATH=$(CURDIR)/$(ANSIBLE)/bin:$$PATH packer/test-image $(IMAGE)/lockgate $<

$(IMAGE)/base.qcow2: packer/base | requirements-image
	@mkdir -p $(@D)
	$< $@

.PHONY: lab-deps
lab-deps: requirements-lab providers kafka-deps $(LAB)/repository.done $(ANSIBLE)/done $(CONNECT)/done $(CONNECT)-3.9/done $(TEST_CACHE)/venv.done $(AZURITE)/$(AZURITE_VERSION).done $(TEST_CACHE)/google

$(LAB)/base.done: tests/lab/base | requirements-lab
	$< $(LAB)/base
	@touch $@

$(LAB)/repository.done: tests/lab/repository $(LAB)/base.done
	$< $(LAB)/base $(LAB)/repository
	@touch $@

$(ANSIBLE)/done: tests/lab/requirements.txt .python-version | requirements-python
	$(NEW_VENV) $(ANSIBLE)
	$(ANSIBLE)/bin/pip install --quiet --disable-pip-version-check -r $<
	@mkdir -p $(ANSIBLE)/collections/ansible_collections/lockgate
	ln -sfn $(CURDIR)/ansible $(ANSIBLE)/collections/ansible_collections/lockgate/cluster
	@touch $@

.PHONY: test-ansible-modules
test-ansible-modules: $(NEXTEST_BIN) $(ANSIBLE)/done kafka-deps ## Run the collection's modules against a broker and Apache Kafka, galaxy-importer, and ansible-test sanity
	$(BUILD)
	$(LONG_E2E) --run-ignored all deployment::playbooks::modules::
	ansible/tests/sanity.sh $(ANSIBLE)

# Archives in the layouts of Apache Kafka's distribution and of Debezium's plugin.
$(CONNECT)/done: tests/connect/pom.xml $(TEST_CACHE)/applications/connect.done | requirements-java
	rm -rf $(CONNECT)
	mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory=$(CURDIR)/$(CONNECT)/kafka/libs
	mkdir $(CONNECT)/debezium
	cp $(foreach jar,debezium postgresql protobuf sketches,$(TEST_CACHE)/applications/connect/lib/$(jar)-*) $(CONNECT)/debezium
	cd $(CONNECT) && tar -czf kafka.tgz kafka && tar -czf debezium.tar.gz debezium
	@touch $@

# The oldest Kafka for the role, and the Java of Ubuntu 22.04.
$(CONNECT)-3.9/done: tests/connect/3.9/pom.xml | requirements-java
	rm -rf $(@D)
	mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory=$(CURDIR)/$(@D)/kafka/libs
	micromamba create --quiet --yes --prefix $(CURDIR)/$(@D)/jdk --channel conda-forge openjdk=11
	cd $(@D) && jdk/bin/jlink --add-modules ALL-MODULE-PATH --output java && tar -cf java.tar java && tar -czf kafka.tgz kafka
	@touch $@

.PHONY: test-connect
test-connect: $(NEXTEST_BIN) requirements-terraform requirements-ssh requirements-openssl $(CONNECT)/done $(TEST_CACHE)/terraform-versions/terraform-1.15.5.done ## Test lockgate_connector with a worker of Apache's Kafka Connect
	$(BUILD)
	$(LONG_E2E) --run-ignored all provider::connector::

TERRAFORM_VERSIONS := $(TEST_CACHE)/terraform-versions

.PHONY: test-terraform-versions
test-terraform-versions: $(NEXTEST_BIN) test-deps $(TERRAFORM_VERSIONS)/terraform-1.15.5.done $(TERRAFORM_VERSIONS)/opentofu-1.11.5.done ## Run the provider's end-to-end tests with the newest Terraform and OpenTofu, and test terraform query
	$(BUILD)
	$(LONG_E2E) --run-ignored only provider::coverage::
	ln -sf tofu $(TERRAFORM_VERSIONS)/opentofu/bin/terraform
	for program in terraform opentofu; do \
		PATH=$(CURDIR)/$(TERRAFORM_VERSIONS)/$$program/bin:$$PATH $(LONG_E2E) -E 'test(/^provider::|^schema_registry::terraform::/)' || exit 1; \
	done

$(TERRAFORM_VERSIONS)/%.done:
	micromamba create --quiet --yes --prefix $(CURDIR)/$(@D)/$(firstword $(subst -, ,$*)) --channel conda-forge $(subst -,=,$*)
	@touch $@

.PHONY: lint-ansible
lint-ansible: $(ANSIBLE)/done ## Lint Ansible roles and playbooks with the production profile
	cd ansible && ANSIBLE_COLLECTIONS_PATH=$(CURDIR)/$(ANSIBLE)/collections PATH=$(CURDIR)/$(ANSIBLE)/bin:$$PATH \
		ansible-lint --offline -q --profile production
	cmp ansible/roles/monitoring/files/lockgate.rules.yml kubernetes/chart/lockgate.rules.yml || { echo "run make manifests"; false; }
	tests/lab/warnings $(ANSIBLE)
	ansible/tests/local $(ANSIBLE)
	$(ANSIBLE)/bin/mypy --cache-dir /dev/null --explicit-package-bases --ignore-missing-imports --follow-imports skip ansible/plugins ansible/roles/connect/files
	$(ANSIBLE)/bin/mypy --cache-dir /dev/null --strict --scripts-are-modules $(TYPED_SCRIPTS) tests/clouds/*.py

# The installed Packer may be too old for a part of the templates. This one has no plugins, so it checks only format and syntax.
.PHONY: test-packer-syntax
test-packer-syntax: $(TERRAFORM_VERSIONS)/packer-1.15.1.done ## Check the format and syntax of the Packer templates with a current Packer
	$(TERRAFORM_VERSIONS)/packer/bin/packer fmt -check -diff packer
	$(TERRAFORM_VERSIONS)/packer/bin/packer validate -syntax-only packer

.PHONY: test-packer-aws
test-packer-aws: $(EMULATOR)/done $(ANSIBLE)/done requirements-packer ## Name, tag, copy and share an image with Packer, against an emulator of AWS; needs root
	$(BUILD)
	PATH=$(CURDIR)/$(ANSIBLE)/bin:$$PATH tests/emulator/image target/debug/lockgate

.PHONY: lint-packer
lint-packer: $(ANSIBLE)/done requirements-packer ## Validate the Packer templates for all clouds
	@folder=$$(mktemp -d) && PATH=$(CURDIR)/$(ANSIBLE)/bin:$$PATH CHECKPOINT_DISABLE=1 packer/validate $$folder \
		-var package=lockgate_0.0.0_amd64.deb -var package_sha256=$$(sha256sum </dev/null | cut -d ' ' -f 1) && rm -r $$folder
	@PATH=$(CURDIR)/$(ANSIBLE)/bin:$$PATH packer/test-firewall

# Test suites of other projects in pinned versions, built in their own folders.
SUITES := $(TEST_CACHE)/conformance
SUITE_FILES := tests/conformance
KAFKA_PYTHON_VERSION := 3.0.13
LIBRDKAFKA := $(SUITES)/librdkafka.done
# Most of their tests wait for timeouts, so several run at once.
CONFORMANCE = target/debug/suite conformance --jobs $(JOBS)

.PHONY: conformance
conformance: conformance-deps ## Run the test suites of other projects, and compare the results with the lists
	$(BUILD)
	$(CONFORMANCE)
	$(CONFORMANCE) --brokers 3 --suite librdkafka-share-groups

.PHONY: conformance-cluster
conformance-cluster: conformance-deps $(TEST_CACHE)/venv.done ## Run the test suites with three brokers on a bucket
	$(BUILD)
	LOCKGATE_ON_STORE=1 $(CONFORMANCE) --brokers 3 --suite kafka-python
	for suite in librdkafka librdkafka-consumer-protocol librdkafka-share-groups; do \
		LOCKGATE_ON_STORE=1 $(CONFORMANCE) --brokers 3 --suite $$suite \
			$$(sed -n 's/^passed //p' $(SUITE_FILES)/cluster/$$suite.txt) || exit 1; \
	done

.PHONY: conformance-write
conformance-write: conformance-deps ## Run the test suites, and write the results to the lists
	$(BUILD)
	$(CONFORMANCE) --write

.PHONY: conformance-deps
conformance-deps: $(LIBRDKAFKA) $(SUITES)/kafka-python.done kafka-deps

# The crate rdkafka-sys includes librdkafka with its tests. Kerberos and OpenID Connect are not built. With the variable MAKE, a dry run
# would build it too. Without the flag, GCC 15 and later refuse RapidJSON 1.1.0, and `configure` silently leaves out four tests.
$(LIBRDKAFKA): $(SUITE_FILES)/librdkafka/Cargo.lock | requirements-suites
	@mkdir -p $(SUITES)
	rm -rf $(SUITES)/crates
	cd $(SUITE_FILES)/librdkafka && $(CARGO) vendor --locked --quiet $(CURDIR)/$(SUITES)/crates >/dev/null
	cd $(SUITES)/crates/rdkafka-sys/librdkafka && { ./configure --disable-gssapi --disable-curl \
		--CXXFLAGS=-Wno-template-body && grep '^WITH_RAPIDJSON=.y' Makefile.config && \
		MAKEFLAGS= make -j2 libs && MAKEFLAGS= make -C tests -j2 test-runner; } >$(CURDIR)/$(SUITES)/librdkafka.log 2>&1 || \
		{ tail -n 20 $(CURDIR)/$(SUITES)/librdkafka.log >&2; exit 1; }
	@touch $@

# The source distribution lacks two files of its tests' package, which are replaced here.
$(SUITES)/kafka-python.done: $(wildcard $(SUITE_FILES)/kafka-python/*) .python-version | requirements-suites
	@mkdir -p $(SUITES)
	rm -rf $(SUITES)/kafka-python $(SUITES)/venv
	$(NEW_VENV) $(SUITES)/venv
	$(SUITES)/venv/bin/pip install --quiet --disable-pip-version-check -r $(SUITE_FILES)/kafka-python/requirements.txt
	$(SUITES)/venv/bin/pip download --quiet --disable-pip-version-check --no-deps --no-binary :all: \
		--dest $(SUITES) kafka-python==$(KAFKA_PYTHON_VERSION)
	tar -xzf $(SUITES)/kafka_python-$(KAFKA_PYTHON_VERSION).tar.gz -C $(SUITES)
	mv $(SUITES)/kafka_python-$(KAFKA_PYTHON_VERSION) $(SUITES)/kafka-python
	cp $(SUITE_FILES)/kafka-python/service.py $(SUITES)/kafka-python/test/
	touch $(SUITES)/kafka-python/test/__init__.py
	@touch $@

# Apache Kafka, for comparisons. scripts/requirements installs Maven if it is missing.
KAFKA := $(TEST_CACHE)/kafka

.PHONY: kafka-deps
kafka-deps: $(KAFKA)/server.done

$(KAFKA)/server.done: tests/kafka/pom.xml | requirements-java
	rm -rf $(KAFKA)/server
	mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory=$(CURDIR)/$(KAFKA)/server
	@touch $@

$(KAFKA)/2.8.done: tests/kafka/2.8/pom.xml | requirements-java
	@mkdir -p $(KAFKA)
	mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory=$(CURDIR)/$(KAFKA)/2.8
	@touch $@

.PHONY: test-mirrors
test-mirrors: $(NEXTEST_BIN) test-deps $(KAFKA)/2.8.done $(TEST_CACHE)/franz_go_gaps ## Test mirrors of Apache Kafka 4.4 and 2.8, and move Kafka Streams while brokers of both sides are killed; LONGER=1 for a short run
	$(BUILD)
	$(THREE_AT_ONCE) LOCKGATE_LONGER=$(LONGER) $(LONG_E2E) --run-ignored all -E 'test(/^mirrors::/)'

APPLICATIONS := $(TEST_CACHE)/applications

.PHONY: test-applications
test-applications: $(NEXTEST_BIN) test-deps requirements-postgres $(TEST_CACHE)/franz_go_producer $(foreach name,connect flink spark spring,$(APPLICATIONS)/$(name).done) ## Run the programs of docs/clients.md, such as Debezium, Flink and Spring, while brokers are killed
	$(BUILD)
	$(LONG_E2E) --run-ignored all -E 'test(/^clients::applications::/)'

$(APPLICATIONS)/%.done: $(CLIENTS)/applications/%/pom.xml | requirements-java
	rm -rf $(APPLICATIONS)/$*
	mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory=$(CURDIR)/$(APPLICATIONS)/$*/lib
	@touch $@

KERBEROS := $(TEST_CACHE)/kerberos

.PHONY: test-kerberos kerberos-deps
test-kerberos: $(NEXTEST_BIN) kerberos-deps ## Test four clients with MIT's KDC on one and three brokers, and a login at Samba's domain controller; needs root
	$(BUILD)
	$(LONG_E2E) --run-ignored all -E 'test(/^security::kerberos::/)'

kerberos-deps: requirements-kerberos requirements-samba requirements-kcat java-deps $(KERBEROS)/venv.done $(KERBEROS)/sarama

# With Debian's Python and its module gssapi, which PyPI has as source only.
$(KERBEROS)/venv.done: $(CLIENTS)/python/requirements.txt | requirements-kerberos
	/usr/bin/python3 -m venv --system-site-packages $(KERBEROS)/venv
	$(KERBEROS)/venv/bin/pip install --quiet --disable-pip-version-check --constraint $< kafka-python
	@touch $@

$(KERBEROS)/sarama: $(wildcard $(CLIENTS)/go/sarama_kerberos/*) | requirements-go
	@mkdir -p $(@D)
	cd $(CLIENTS)/go/sarama_kerberos && go build -o $(CURDIR)/$@ .

.PHONY: bench-mirror
bench-mirror: kafka-deps mirror-deps ## Measure a mirror beside MirrorMaker 2; with MIB
	$(BUILD_RELEASE) --bin lockgate --bin bench
	$(TUNED) target/release/bench mirror $(ROW_OPTIONS)

.PHONY: bench-small
bench-small: kafka-deps java-deps $(TEST_CACHE)/franz_go_small requirements-fuse requirements-volumes ## Measure small batches in many partitions, and idle brokers; with ROWS, MINUTES, and BASELINE=path/to/lockgate
	$(BUILD_RELEASE) --bin lockgate --bin bench
	LOCKGATE_BASELINE=$(abspath $(BASELINE)) $(TUNED) target/release/bench small $(ROW_OPTIONS)

.PHONY: bench-slow-disk
bench-slow-disk: requirements-fuse requirements-volumes tools-deps $(TEST_CACHE)/franz_go_small ## Measure a single broker on a disk that takes 10 ms for a flush, without and with stalls; needs root; with MINUTES and BASELINE
	$(BUILD_RELEASE) --bin lockgate --bin bench
	for stall_ms in 0 200; do \
		LOCKGATE_BASELINE=$(abspath $(BASELINE)) $(TUNED) tests/stores/slow-disk $$stall_ms target/release/bench small --rows disk $(ROW_OPTIONS) || exit 1; \
	done

.PHONY: bench-share-groups
bench-share-groups: kafka-deps java-deps ## Measure 16 Java workers beside Apache Kafka; with MIB
	$(BUILD_RELEASE) --bin lockgate --bin bench
	$(TUNED) target/release/bench share-groups $(ROW_OPTIONS)

# MirrorMaker 2 of Apache Kafka, which needs its own version of the client.
MIRROR := $(TEST_CACHE)/mirror

.PHONY: mirror-deps
mirror-deps: $(MIRROR)/done

$(MIRROR)/done: tests/mirror/pom.xml | requirements-java
	rm -rf $(MIRROR)
	mvn --quiet --batch-mode --file $< dependency:copy-dependencies -DoutputDirectory=$(CURDIR)/$(MIRROR)/lib
	@touch $@

# Kafka's command line tools, and a program that runs many of them in one JVM.
TOOLS := $(TEST_CACHE)/tools

.PHONY: tools-deps
tools-deps: $(TOOLS)/done

$(TOOLS)/done: $(CLIENTS)/tools/src/Tools.java $(CLIENTS)/tools/pom.xml | requirements-java
	rm -rf $(TOOLS)
	mvn --quiet --batch-mode --file $(CLIENTS)/tools/pom.xml dependency:copy-dependencies \
		-DoutputDirectory=$(CURDIR)/$(TOOLS)/lib
	$(JAVAC) -nowarn --release 25 -cp '$(TOOLS)/lib/*' -d $(TOOLS)/classes $(CLIENTS)/tools/src/*.java
	@touch $@

.PHONY: tools
tools: kafka-deps tools-deps ## Compare the output of Kafka's command line tools with Apache Kafka and with the broker
	$(BUILD)
	target/debug/suite tools

.PHONY: conformance-kafka
conformance-kafka: test-deps differential tools java-calls ## Run all comparisons with Apache Kafka: requests, tools, memory limits, Java programs, and the migration
	$(LONG_E2E) --run-ignored all broker::large_requests::
	$(E2E) clients::libraries:: clients::java:: clients::streams:: mirror_maker:: mirrors::migration:: provider::export:: provider::migration::

# The load generator of librdkafka, which is built for its tests anyway.
RDKAFKA_PERFORMANCE := $(SUITES)/crates/rdkafka-sys/librdkafka/examples/rdkafka_performance

$(RDKAFKA_PERFORMANCE): $(LIBRDKAFKA)
	$(MAKE) -C $(@D) $(@F) >/dev/null

.PHONY: bench-kafka
bench-kafka: kafka-deps tools-deps $(RDKAFKA_PERFORMANCE) ## Measure a single broker beside Apache Kafka; with MIB and WORKLOADS="produce java"; BASELINE=path/to/lockgate measures that build instead of Kafka
	$(BUILD_RELEASE) --bin lockgate --bin bench
	LOCKGATE_BASELINE=$(abspath $(BASELINE)) $(TUNED) target/release/bench kafka $(MIB) $(WORKLOADS)

.PHONY: bench-kafka-write
bench-kafka-write: ## Run bench-kafka, and write its table
	LOCKGATE_FIGURES=$(CURDIR)/docs/figures.tsv $(MAKE) bench-kafka
	scripts/figures

.PHONY: bench-write
bench-write: ## Measure all figures of the README and the manual, and write their tables; takes two and a half hours, needs root, and continues an interrupted run
	@scripts/bench-write

.PHONY: differential
differential: kafka-deps ## Compare the responses of Apache Kafka and of the broker field by field
	$(BUILD)
	target/debug/suite differential

# Kafka's Java client in three versions, with the same test programs for each.
JAVA := $(TEST_CACHE)/java
JAVA_VERSIONS := 4.4.0 3.9.1 2.8.2

.PHONY: java-deps
java-deps: $(JAVA_VERSIONS:%=$(JAVA)/%.done) $(JAVA)/calls.done $(JAVA)/old-java

# The logins of Kafka 2.8 call Subject.getSubject, which fails since Java 23.
$(JAVA)/old-java: | requirements-old-java
	@mkdir -p $(@D)
	ln -sf "$$(ls /usr/lib/jvm/java-17-*/bin/java /usr/lib/jvm/java-21-*/bin/java 2>/dev/null | head -n 1)" $@

.PHONY: java-calls
java-calls: $(NEXTEST_BIN) kafka-deps java-deps ## Compare every method of Kafka's Java clients with Apache Kafka and with the broker, on one broker and on three
	$(BUILD)
	$(LONG_E2E) --run-ignored all compatibility::java_calls::

$(JAVA)/calls.done: $(wildcard $(CLIENTS)/java/calls/*.java) $(JAVA)/4.4.0.done
	$(JAVAC) -nowarn --release 25 -cp '$(JAVA)/4.4.0/lib/*' -d $(JAVA)/calls $(CLIENTS)/java/calls/*.java
	@touch $@

$(JAVA)/%.done: $(wildcard $(CLIENTS)/java/src/*.java) $(CLIENTS)/java/pom.xml | requirements-java
	rm -rf $(JAVA)/$*
	mvn --quiet --batch-mode --file $(CLIENTS)/java/pom.xml -Dkafka.version=$* dependency:copy-dependencies \
		-DoutputDirectory=$(CURDIR)/$(JAVA)/$*/lib
	$(JAVAC) -nowarn --release $(if $(filter 2.8.2,$*),17,25) -cp '$(JAVA)/$*/lib/*' -d $(JAVA)/$*/classes $(CLIENTS)/java/src/*.java
	@touch $@

# Kafka Streams, which needs its own version of the client.
STREAMS := $(TEST_CACHE)/streams

.PHONY: streams-deps
streams-deps: $(STREAMS)/done

$(STREAMS)/done: $(wildcard $(CLIENTS)/streams/src/*.java) $(CLIENTS)/streams/pom.xml | requirements-java
	rm -rf $(STREAMS)
	mvn --quiet --batch-mode --file $(CLIENTS)/streams/pom.xml dependency:copy-dependencies \
		-DoutputDirectory=$(CURDIR)/$(STREAMS)/lib
	$(JAVAC) -nowarn --release 25 -cp '$(STREAMS)/lib/*' -d $(STREAMS)/classes $(CLIENTS)/streams/src/*.java
	@touch $@
