# `make up` runs a three-node cluster, `make test` tests it. Both first set up what they
# need in .venv; when that is done, both start at once. Needed: Python 3.15 or newer with venv, pip.
#
#   PYTHON=python3.15    which Python to make .venv from (default: the quickest one here)
#   COMPILE=no           compile nothing beside the first cluster
#   ARGS='--nodes 5'     further arguments for `quorate up`
#   TESTS='-k lock'      further arguments for pytest, such as --few-seeds, --share 2/6, --minutes
#   ARGS='--quick'       further arguments for `make bench`
#   DOCS_PORT=8080       the port of `make docs-serve` (default: 8000)

DOCS_PORT := 8000
VENV := .venv
BIN  := $(VENV)/bin
PIP  := $(BIN)/python -m pip install --quiet --disable-pip-version-check
PURE := not process and not conformance
# As testpaths, so that a path in TESTS replaces them.
QUICK := -o testpaths='tests/unit tests/consensus' \
	--ignore tests/unit/property --ignore tests/unit/simulation

.PHONY: help up docs docs-serve compiled wheel quick test test-long lint types unit process \
	conformance applications browser kubernetes generated acceptance bench bench-peers \
	promtool clean
.DELETE_ON_ERROR:

help:
	@echo "make up            a three-node cluster on this machine, until Ctrl-C"
	@echo "make docs          the manual and the playground as a site, in build/site"
	@echo "make docs-serve    the same, served on this machine at port $(DOCS_PORT), until Ctrl-C"
	@echo "make compiled      compile the request path: much less CPU from the next start on"
	@echo "make wheel         a wheel with compiled modules, in dist"
	@echo "make quick         while editing: ruff, unit tests and the papers' rules, in a minute"
	@echo "make test          before a commit: lint, types and every mechanism, in four minutes"
	@echo "make test-long     the rest: all seeds, compiled nodes, faults, other people's clients"
	@echo "make lint          ruff and the import contracts"
	@echo "make types         mypy"
	@echo "make unit          all tests without processes"
	@echo "make process       tests that start real nodes"
	@echo "make conformance   other people's clients against real nodes"
	@echo "make applications  install Patroni, ClickHouse, Solr and clients for these tests"
	@echo "make browser       install Debian's Chromium and npm for the tests of the HTML pages"
	@echo "make kubernetes    install Helm and the Kubernetes control plane for the tests of the chart"
	@echo "make generated     write the blocking client, generated pages and manifests again"
	@echo "make promtool      fetch what checks the alert rules (Debian, Ubuntu; 19 MB)"
	@echo "make bench         quorate beside ZooKeeper, etcd and Redis on this machine, in ten minutes"
	@echo "make bench-peers   install these three from Debian, without their services, and their clients"
	@echo "make clean         remove .venv and caches"

# ---- setting up ---------------------------------------------------------------------------------

$(VENV)/.run: pyproject.toml
	@python3 deploy/make_venv.py $(VENV) $(PYTHON)
	@touch $@

# Tests start thousands of processes. Where PYTHONDONTWRITEBYTECODE is set, each would translate
# again what has no bytecode. Some libraries contain files that are not for this Python.
BYTECODE := $(BIN)/python -m compileall -qq -j0
NOT_IMPORTED := site-packages.*/(tests|mypyc?)/
LONG_TIER := site-packages/(numpy|matplotlib|fontTools|PIL|dask|distributed|tornado|celery|redis)/

$(VENV)/.test: pyproject.toml | $(VENV)/.run
	@echo "installing what the tests need"
	@$(PIP) --no-compile -e '.[test]'
	@$(BYTECODE) -x '$(NOT_IMPORTED)|$(LONG_TIER)' \
	  src tests/support tests/faults bench $(VENV)/lib || true
	@touch $@

$(VENV)/.conformance: $(VENV)/.test
	@$(BYTECODE) -x '$(NOT_IMPORTED)' $(VENV)/lib || true
	@$(PIP) -e '.[test,conformance]' && touch $@ || \
	  echo "the extra 'conformance' cannot be installed here: kazoo's suite will be skipped" >&2

$(VENV)/.docs: pyproject.toml | $(VENV)/.run
	@echo "installing what builds the site"
	@$(PIP) -e '.[docs]'
	@touch $@

$(VENV)/.bench: pyproject.toml | $(VENV)/.run
	@$(PIP) -e '.[bench]' && touch $@ || \
	  echo "the extra 'bench' cannot be installed here: some Python clients will be left out" >&2

# The modules on the request path. Nodes use them while they match: compiling/sources.py.
compiled: $(VENV)/.run
	@$(BIN)/python deploy/compile_modules.py

wheel: compiled
	HATCH_BUILD_HOOK_ENABLE_CUSTOM=true $(BIN)/python -m pip wheel --quiet --no-deps -w dist .

# ---- running ------------------------------------------------------------------------------------

# The first cluster runs the sources, and $$$$ is its process once the shell has become `quorate up`.
up: $(VENV)/.run
	@$(if $(filter no,$(COMPILE)),,$(BIN)/python deploy/compile_modules.py --beside $$$$;) \
	exec $(BIN)/quorate up $(ARGS)

# ---- the manual ---------------------------------------------------------------------------------

docs: $(VENV)/.docs
	@$(BIN)/python tools/docs_site.py build/site

docs-serve: docs
	@$(BIN)/python -m http.server --bind 127.0.0.1 --directory build/site $(DOCS_PORT)

# ---- testing ------------------------------------------------------------------------------------

# Which test is in which tier: tests/support/tiers.py.

quick: $(VENV)/.test
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/pytest -q -n logical --tier short -m "$(PURE)" $(QUICK) $(TESTS)

test: lint types
	$(BIN)/pytest -q -n logical --tier short $(TESTS)

test-long: $(VENV)/.conformance $(VENV)/.docs
	@if command -v cc > /dev/null; then $(MAKE) --no-print-directory wheel; \
	else echo "no C compiler here: nodes run the sources, and the wheel is not tested" >&2; fi
	$(BIN)/pytest -q -n auto --tier long $(TESTS)

lint: $(VENV)/.test
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports

# mypy skips a source that has a stub beside it, so it gets copies of those under another name.
STUBBED := $(patsubst %.pyi,%.py,$(wildcard src/quorate/objects/shipped/*.pyi))

types: $(VENV)/.test
	@rm -rf build/types && mkdir -p build/types/stubbed
	@touch build/types/stubbed/__init__.py && cp $(STUBBED) build/types/stubbed
	$(BIN)/mypy src build/types/stubbed

unit: $(VENV)/.test
	$(BIN)/pytest -q -n logical -m "$(PURE)" $(TESTS)

process: $(VENV)/.conformance compiled
	$(BIN)/pytest -q -n auto -m process $(TESTS)

conformance: $(VENV)/.conformance compiled
	$(BIN)/pytest -q -n auto -m conformance $(TESTS)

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
	@command -v npm > /dev/null || deploy/install_packages npm

kubernetes: | $(VENV)/.run
	@deploy/helm/install_tools $(VENV)

generated: acceptance
	for tool in sync_twin known_bugs_page simulation_page imports_table kubernetes_manifest \
	  api_page commands_page settings_page metrics_page events_page; do \
	  $(BIN)/python tools/$$tool.py || exit; done

acceptance: $(VENV)/.test
	$(BIN)/python tools/acceptance.py --write

# ---- measuring ----------------------------------------------------------------------------------

bench: $(VENV)/.bench compiled
	@$(BIN)/python bench compare $(ARGS)

bench-peers: $(VENV)/.bench
	@bench/install_peers

clean:
	rm -rf $(VENV) build .bench .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
