# Project commands; `make help-all` lists them. All output goes under .local/; only missing Debian packages are
# installed elsewhere.

SHELL := /bin/bash
.DEFAULT_GOAL := help
.NOTPARALLEL:

# Without compiled modules every start of every process would compile everything again, for seconds.
unexport PYTHONDONTWRITEBYTECODE

# Programs unpacked without root; system programs take precedence.
export PATH := $(PATH):$(CURDIR)/.local/tools

bin := .local/venv/bin
set_up := ./tools/setup.sh
# Each test process has its own servers and mostly waits for them, so there are more processes than processors
# (tests/workflow_support/scheduling.py). tests/workflow_support/suites.py says which files each suite has.
in_parallel = --numprocesses $(1) --dist loadfile --no-loadscope-reorder

# Makes the targets $(2) while it makes $(1), and prints their output afterwards. It fails if either fails.
side_by_side = log=$$(mktemp); trap 'rm -f "$$log"' EXIT; status=0; \
	$(MAKE) --no-print-directory $(2) >"$$log" 2>&1 & \
	$(MAKE) --no-print-directory $(1) || status=$$?; \
	wait $$! || status=$$?; cat "$$log"; exit $$status

tests_of_dir = $(if $(DIR),$(wildcard tests/unit/$(DIR) tests/integration/$(DIR)))

# What `make help` shows: a newcomer's targets.
first_targets := demo up test status down demo-bank clean check quick one docs contract

# Prints the described targets under their groups' headings: those in $(1), or all if it is empty.
list_targets = awk -v only='$(1)' 'BEGIN { FS = ":.*\#\# " } /^\#\#@ / { heading = substr($$0, 5) } \
	/^[a-z0-9-]+:.*\#\# / && (only == "" || index(" " only " ", " " $$1 " ")) { \
		if (heading) printf "%s%s\n", (groups++ ? "\n" : ""), heading; \
		heading = ""; \
		printf "  make %-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: help help-all demo demo-bank test test-system test-release test-long test-core audit-packages test-servers test-crashes test-smoke test-guides test-install test-console test-lowest test-deploy test-oauth2-proxy test-image test-systemd test-one-machine test-compose test-kubernetes test-staging test-upgrade test-cluster one quick mutate model chaos simulate check up down status clean distclean interpreters matrix bench bench-full drill lock static docs contract migration schema diagrams dependencies

##@ Start here

demo: ## set up, run the order lifecycle with real messages, then audit it (< 2 minutes)
	@$(set_up) runtime
	@$(bin)/holdfast demo

up: ## start RabbitMQ, PostgreSQL, the simulated bank and the workers in the background (HOLDFAST_SCALE="payment=2")
	@$(if $(HOLDFAST_BANK),$(set_up) pages)
	@$(set_up) runtime
	@$(bin)/holdfast up

test: ## set up, then run the static checks, the unit tests and the main paths on real servers
	@$(set_up) test
	+@$(call side_by_side,test-core,static audit-packages)

##@ Run it locally

status: ## show which processes are running and why any is not ready
	@if [ -x $(bin)/python ]; then $(bin)/python -m holdfast status; fi

down: ## stop them; data is kept
	@if [ -x $(bin)/python ]; then $(bin)/python -m holdfast down; fi

demo-bank: ## simulate two days of ISO 20022 files: credits, payouts and reconciled statements
	@$(set_up) pages
	@$(set_up) runtime
	@$(bin)/holdfast demo --bank-files

clean: ## stop everything and delete .local/ with all its data
	@if [ -x $(bin)/python ]; then $(bin)/python -m holdfast down --everything; fi
	rm -rf .local

distclean: ## as `clean`, and delete the packages that were unpacked without root
	@if [ -x $(bin)/python ]; then $(bin)/python -m holdfast down --everything; fi
	@python=$$(tools/python.sh) && "$$python" -m holdfast.sandbox.programs forget
	rm -rf .local

##@ Work on a change

check: ## run the checks that need no services: lint, types, import rules, all unit tests
	@$(set_up) checks
	@$(MAKE) --no-print-directory static
	$(bin)/pytest $(call in_parallel,2) tests/unit

quick: ## run one package's tests of all levels on a PostgreSQL that stays running (DIR=workers/escrow)
	@test -n "$(tests_of_dir)" || { echo "DIR must name a package that has tests: make quick DIR=workers/escrow" >&2; exit 2; }
	@$(set_up) dev
	HOLDFAST_TEST_KEEP_POSTGRES=1 $(bin)/pytest --quiet $(call in_parallel,2) $(tests_of_dir) $(if $(TEST),-k "$(TEST)")

one: ## run one test file on a private RabbitMQ and PostgreSQL (FILE=tests/… TEST=part_of_a_name)
	@test -n "$(FILE)" || { echo "which one? make one FILE=tests/…" >&2; exit 2; }
	@$(set_up) dev
	$(bin)/pytest --quiet $(FILE) $(if $(TEST),-k "$(TEST)")

help: ## list the targets that a newcomer needs
	@$(call list_targets,$(first_targets))
	@printf '\n%s\n' '`make help-all` also lists the other tests, the benchmarks and the generators.'

help-all: ## list all targets
	@$(call list_targets,)

# Ruff's rules S are the security lint: see pyproject.toml.
static:
	$(bin)/ruff check .
	$(bin)/ruff format --check .
	$(bin)/mypy
	$(bin)/lint-imports

test-core:
	$(bin)/pytest --suite core $(call in_parallel,2)

# 2 is an index that could not be asked, which is said loudly; `make dependencies` fails at it.
audit-packages:
	@$(bin)/python -m tools.dependencies || test $$? = 2

##@ The rest of CI

test-system: test-servers test-crashes test-smoke ## run the other tests of CI: test-servers, test-crashes and test-smoke

test-servers: ## test every subject and command, the broker, the database, bank files and a simulated shop
	@$(set_up) dev
	$(bin)/pytest --suite system $(call in_parallel,4)

test-crashes: ## kill workers after every commit and around bank calls, stop servers, restore backups, and check that nothing is lost
	@$(set_up) dev
	$(bin)/pytest --suite crashes $(call in_parallel,2)

test-smoke: ## use the seller page and the console in Chromium, and run the demo from the installed wheel
	@$(set_up) smoke
	$(bin)/pytest --suite smoke $(call in_parallel,3)

##@ Before a release

# The suites after test-long use about one core each, so two run at a time.
test-release: test-long ## manual: run test-long, test-console, test-install, interpreters and test-guides
	+@$(call side_by_side,test-console,test-install interpreters test-guides)

test-long: ## run the full matrices, every crash point, long random histories, the simulated marketplace, all older releases' recordings and the drills on real clocks
	@$(set_up) dev
	$(bin)/pytest --suite long $(call in_parallel,2)

test-console: ## run the other browser tests: a working day, every screen with axe-core, nginx and Alertmanager
	@$(set_up) console
	$(bin)/pytest --suite console

test-install: ## install the wheel and the git URL into clean environments, follow the deploy guide, and test the local installation
	@$(set_up) dev
	$(bin)/pytest --suite install

interpreters: ## validate the contract's recorded messages with every installed Python version
	@$(set_up) pages
	@$(bin)/python -m tools.interpreters

test-guides: ## run the examples in PHP, Java and Go against a whole system; installs what they need
	@$(set_up) guides
	$(bin)/pytest --suite guides

test-upgrade: ## manual: upgrade 0.13.0 with unfinished work and roll it back; stop and upgrade 0.4.0 and 0.12.0 (needs python3.14)
	@$(set_up) dev
	$(bin)/pytest -rP --show-capture=stdout tests/manual/check_upgrade.py

test-lowest: ## manual: run the unit tests with the lowest allowed version of each dependency
	./tools/lowest.sh

matrix: ## demo and tests from nothing on Debian 12, 13 and sid, and without root (root, debootstrap; over an hour for each)
	@tools/matrix.sh $(MATRIX)

dependencies: ## audit pinned packages for known vulnerabilities (needs the package index) and write .local/sbom.json
	@$(set_up) pages
	@$(bin)/python -m tools.dependencies

##@ Look for faults

mutate: ## manual: change each operator of the money rules, and count what their unit tests catch (FILE=ledger/money.py)
	@$(set_up) pages
	@$(bin)/python -m tools.mutate $(FILE)

model: ## manual: run the model and property tests on new random examples (EXAMPLES=300 HISTORIES=2000 SEED=7; about 30 minutes)
	@$(set_up) dev
	seed=$(or $(SEED),$$RANDOM$$RANDOM); echo "SEED=$$seed repeats this run"; \
	HOLDFAST_MODEL_SEED=$$seed HOLDFAST_MODEL_EXAMPLES=$(or $(EXAMPLES),300) \
	HOLDFAST_ORDERING_HISTORIES=$(or $(HISTORIES),2000) \
	$(bin)/pytest --hypothesis-seed=$$seed $$(grep -rl --include='test_*.py' '^from hypothesis' tests) \
		tests/integration/workers/ordering

simulate: ## manual: run a marketplace and check who ends with the money (SEED=7 ORDERS=1000 MIX=ordinary STORY=o-17)
	@$(set_up) dev
	@$(bin)/python -m tests.marketplace $(if $(SEED),--seed $(SEED)) $(if $(ORDERS),--orders $(ORDERS)) \
		$(if $(MIX),--mix $(MIX)) $(if $(STORY),--story $(STORY))

chaos: ## manual: inject every fault under load and account for each event (CHAOS="--seconds 600 --seed 7")
	@$(set_up) dev
	@$(bin)/python -m tests.chaos $(CHAOS)

drill: ## restore a database to an earlier moment beside an empty broker, and recover (a minute)
	@$(set_up) dev
	@HOLDFAST_DRILL=1 $(bin)/pytest tests/recovery --quiet

test-cluster: ## manual: fail over and scale three RabbitMQ nodes, Patroni and all workers under load (CLUSTER="--help")
	@$(set_up) cluster
	@$(bin)/python -m tests.cluster $(CLUSTER)

##@ Test a deployment

test-deploy: ## manual: check the Compose and Kubernetes files with docker-compose, etcd, kube-apiserver and kubectl
	@$(set_up) pages
	$(bin)/pytest tests/manual/check_deployment_files.py

test-oauth2-proxy: ## manual: log in to the console through oauth2-proxy, configured as the docs say
	@$(set_up) dev
	$(bin)/pytest tests/manual/check_oauth2_proxy.py

test-image: ## manual: build the image with buildah and run a worker from it (root)
	@$(set_up) dev
	$(bin)/pytest tests/manual/check_image.py

test-systemd: ## manual: follow the deploy guide to a payout under systemd, reboot, and pay again (root, debootstrap, systemd-nspawn)
	@$(set_up) dev
	tools/test_machine.sh .local/machine 12
	$(bin)/pytest tests/manual/check_systemd.py

test-one-machine: ## manual: install, alert, rehearse, upgrade and restore one machine, by typing its pages (as test-systemd)
	@$(set_up) dev
	@$(set_up) smoke
	tools/test_machine.sh .local/machine 12
	tools/test_machine.sh .local/machine-13 13
	$(bin)/pytest -rP --show-capture=stdout tests/manual/check_one_machine*.py

test-compose: ## manual: follow the deploy guide with Docker and the Compose file, on images built locally (also needs docker-compose)
	@$(set_up) dev
	tools/test_machine.sh .local/machine 12
	$(bin)/pytest tests/manual/check_compose.py

test-kubernetes: ## manual: the guide on one Kubernetes node, then scale and restart under load (also needs etcd and Kubernetes' programs)
	@$(set_up) dev
	tools/test_machine.sh .local/machine 12
	$(bin)/pytest tests/manual/check_kubernetes.py

test-staging: ## manual: two installations in one Prometheus, and the deploy guide's rehearsal and password rotation
	@$(set_up) dev
	@$(set_up) console
	$(bin)/pytest tests/manual/check_two_installations.py tests/manual/check_rehearsal.py

##@ Measure

bench: ## measure the default order lifecycle beside an ORM baseline (about 20 minutes; BENCH="--help")
	@$(set_up) runtime
	@$(bin)/python bench $(BENCH)

bench-full: ## the same, and scaling, a statement beside a full suspense account, storage, the console's pages, Celery and DBOS (45 minutes)
	@$(set_up) bench
	@$(bin)/python bench --full $(BENCH)

##@ Generate files

docs: ## build the documentation site in .local/site, offline
	@$(set_up) pages
	@NO_MKDOCS_2_WARNING=1 $(bin)/mkdocs build --strict --quiet
	@echo "open .local/site/index.html"

contract: ## regenerate JSON Schemas, the AsyncAPI document, the reference pages, the indexes, permissions and the Procfile
	@$(set_up) pages
	@$(bin)/python -m tools.index
	@$(bin)/python -m tools.contract_pages
	@$(bin)/python -m tools.client_types
	@$(bin)/python -m tools.commands_page
	@$(bin)/python -m tools.settings_page
	@$(bin)/python -m tools.metrics_page
	@$(bin)/python -m tools.runbook_page
	@$(bin)/python -m tools.tables_page
	@$(bin)/python -m tools.accounts_page
	@$(bin)/python -m tools.profile_page
	@$(bin)/python -m tools.index_page
	@$(bin)/python -m tools.process_files

migration: ## write the migration for edited views and functions: make migration NAME=new_stop
	@$(set_up) runtime
	@$(bin)/python -m tools.definitions $(NAME)
	@$(bin)/python -m tools.schema_file

schema: ## regenerate docs/schema.sql, after adding a migration
	@$(set_up) runtime
	@$(bin)/python -m tools.schema_file

# The checksum lets a test notice a stale picture without Graphviz.
diagrams: ## render docs/diagrams/*.dot as SVG (needs Graphviz)
	@set -e; for source in docs/diagrams/*.dot; do \
		dot -Tsvg -Gpad=0.15 -Nfontname=Helvetica -Nfontsize=12 -Nshape=box -Nstyle=rounded,filled \
			-Nfillcolor='#b2dfdb' -Ncolor='#546e7a' -Efontname=Helvetica -Efontsize=10 -Ecolor='#546e7a' \
			-Earrowsize=0.7 -o $${source%.dot}.svg $$source; \
		echo "<!-- source: $$(sha256sum < $$source | cut -c1-64) -->" >> $${source%.dot}.svg; \
	done

lock: ## choose the newest versions of all dependencies and pin them with their hashes
	@./tools/lock.sh --upgrade
