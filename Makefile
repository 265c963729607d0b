# `make up` runs a three-node cluster, `make test` tests everything. Both first set up what they
# need in .venv; when that is done, both start at once. Needed: Python 3.11 or newer with venv, pip.
#
#   PYTHON=python3.12    which Python to make .venv from (default: the quickest one here)
#   COMPILE=no           compile nothing beside the first cluster
#   ARGS='--nodes 5'     further arguments for `quorate up`
#   TESTS='-k lock'      further arguments for pytest
#   ARGS='--quick'       further arguments for `make bench`

VENV := .venv
BIN  := $(VENV)/bin
PIP  := $(BIN)/python -m pip install --quiet --disable-pip-version-check
PURE := not process and not conformance

.PHONY: help up compiled wheel test lint types unit process conformance applications browser acceptance bench bench-peers promtool clean
.DELETE_ON_ERROR:

help:
	@echo "make up            a three-node cluster on this machine, until Ctrl-C"
	@echo "make compiled      compile the request path: a third less CPU from the next start on"
	@echo "make wheel         a wheel with compiled modules, in dist"
	@echo "make test          lint, types, import contracts and all tests"
	@echo "make lint          ruff and the import contracts"
	@echo "make types         mypy"
	@echo "make unit          tests without processes, two at a time"
	@echo "make process       tests that start real nodes"
	@echo "make conformance   other people's clients against real nodes"
	@echo "make applications  install Patroni, ClickHouse, Solr and clients for these tests"
	@echo "make browser       install Debian's Chromium for the tests of the HTML pages"
	@echo "make acceptance    write docs/acceptance.md again from the tests"
	@echo "make promtool      fetch what checks the alert rules (Debian, Ubuntu; 19 MB)"
	@echo "make bench         quorate beside ZooKeeper, etcd and Redis on this machine, in ten minutes"
	@echo "make bench-peers   install these three from Debian's packages, without their services"
	@echo "make clean         remove .venv and caches"

# ---- setting up ---------------------------------------------------------------------------------

$(VENV)/.run: pyproject.toml
	@python3 deploy/make_venv.py $(VENV) $(PYTHON)
	@touch $@

$(VENV)/.test: pyproject.toml | $(VENV)/.run
	@echo "installing what the tests need"
	@$(PIP) -e '.[test,conformance]' || { \
	  echo "the extra 'conformance' cannot be installed here: kazoo's suite will be skipped" >&2; \
	  $(PIP) -e '.[test]'; }
	@touch $@

# The modules on the request path. Nodes use them as long as they match the sources: sources.py.
compiled: $(VENV)/.run
	@$(BIN)/python deploy/compile_modules.py

wheel: compiled
	HATCH_BUILD_HOOK_ENABLE_CUSTOM=true $(BIN)/python -m pip wheel --quiet --no-deps -w dist .

# ---- running ------------------------------------------------------------------------------------

# The first cluster runs the sources, and $$$$ is its process once the shell has become `quorate up`.
up: $(VENV)/.run
	@$(if $(filter no,$(COMPILE)),,$(BIN)/python deploy/compile_modules.py --beside $$$$;) \
	exec $(BIN)/quorate up $(ARGS)

# ---- testing ------------------------------------------------------------------------------------

lint: $(VENV)/.test
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports

types: $(VENV)/.test
	$(BIN)/mypy

unit: $(VENV)/.test
	$(BIN)/pytest -q -n 2 -m "$(PURE)" $(TESTS)

process: $(VENV)/.test compiled
	$(BIN)/pytest -q -m process $(TESTS)

conformance: $(VENV)/.test compiled
	$(BIN)/pytest -q -m conformance $(TESTS)

test: $(VENV)/.test compiled
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports
	$(BIN)/pytest -q -n 2 -m "$(PURE)" $(TESTS)
	$(BIN)/pytest -q -m "process or conformance" $(TESTS)

# Only the one program out of Debian's package: installing that would start a service, and bring
# fonts and scripts. Tests that need promtool are skipped where it is not.
FETCH := apt-get download -qq -o APT::Sandbox::User=root
promtool: $(BIN)/promtool

$(BIN)/promtool: | $(VENV)/.run
	@place=$$(mktemp -d) && trap 'rm -rf "$$place"' EXIT && chmod 755 "$$place" && cd "$$place" && \
	{ $(FETCH) prometheus || { apt-get update -qq && $(FETCH) prometheus; }; } && \
	dpkg-deb --extract prometheus_*.deb . && cp usr/bin/promtool "$(abspath $@)"

applications: | $(VENV)/.run
	@tests/conformance/install_applications $(VENV)

browser:
	@deploy/install_packages chromium fonts-dejavu-core

acceptance: $(VENV)/.test
	$(BIN)/python tools/acceptance.py --write

# ---- measuring ----------------------------------------------------------------------------------

bench: $(VENV)/.run compiled
	@$(BIN)/python bench compare $(ARGS)

bench-peers:
	@bench/install_peers

clean:
	rm -rf $(VENV) build .bench .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
