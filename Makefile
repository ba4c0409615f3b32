# Every target sets up what it needs. `make` alone lists them.
.DEFAULT_GOAL := help
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c

GO      ?= go
BIN     := bin
CACHE   := .cache
BUF_VER := 1.76.0

# Every checkout shares the tools that .ci/install and npm put in the user's cache.
USER_CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/dodona
BUF_DIR    := $(USER_CACHE)/buf-$(BUF_VER)
BUF        := '$(BUF_DIR)/node_modules/.bin/buf'
export PATH := $(PATH):/usr/sbin:$(USER_CACHE)/tools/bin:$(USER_CACHE)/debian/bin

# golangci-lint caches absolute paths. A cache shared with another checkout makes
# it read that checkout's nolint comments, or miss them if it was deleted.
# .ci/run sets LINT_CACHE when it has mounted the checkout at its fixed path.
export GOLANGCI_LINT_CACHE := $(or $(LINT_CACHE),$(CURDIR)/$(CACHE)/golangci-lint)

SERVERS    := redis-server redis-sentinel prometheus
TEST_TOOLS := $(SERVERS) actionlint caddy check_http flake8 mypy pebble postgres protoc python3-aiohttp python3-certifi python3-django python3-grpcio python3-httpx python3-psycopg python3-psycopg2 python3-pymysql python3-pytest python3-redis python3-requests chromium curl danted gh git gunicorn influxd ip java jq microsocks nats-server nft nginx node npm openssl php phpunit promtool python3 rspec ruby setpriv squid systemd-socket-activate tinyproxy tmux uwsgi_python3 valkey-sentinel valkey-server victoria-metrics
KUBE_TOOLS := etcd helm ip kube-apiserver kube-controller-manager kubectl redis-server traefik victoria-metrics
COMPAT_TOOLS := chromium curl ip openssl pebble prometheus python3 python3-grpcio redis-server tinyproxy unshare
DIST_TOOLS := buildah busybox curl docker-registry git helm ip openssl redis-server rpm runc setpriv skopeo systemd-analyze umoci
SHIP_TOOLS := curl dbus-daemon ip python3 setpriv systemd-analyze
SETUP_TOOLS := chromium curl dbus-daemon git gunicorn ip openssl pebble python3-django setpriv systemd-analyze

# Most tests wait on timers or other processes, so run more of them than a small
# machine has cores. With many more, injected outages outlast real leases.
TESTFLAGS ?= $(CONCURRENCY)
CONCURRENCY := -p 4 -parallel 4

# The long tests of three packages keep two cores busy.
test-long: CONCURRENCY := -p 3 -parallel 4

# The race detector is CPU-bound.
race race-quick: CONCURRENCY := -p 3 -parallel 3

# Packages whose tests all build and start programs. make test leaves them out.
SYSTEM_PKGS := $(patsubst %/,./%,$(sort $(dir $(wildcard internal/testing/e2e/*/*_test.go)))) \
  ./examples/egress ./examples/plugins ./cmd/dona/internal/scaffold

# go test starts packages in this order: the slowest first, and those that mostly wait
# between those that use the CPU.
ALL_PKGS := $(filter %/verdict,$(SYSTEM_PKGS)) ./host/release/verdictsim ./internal/testing/e2e/{canary,guides,summary,checks,twohosts,egress,pools} ./host/pool ./plugins ./builtin ./host/store/redis \
  ./host/wiring/pluginadmin/recipes ./cmd/dona/internal/{demo,proxy} ./internal/testing/e2e/{singlehost,soak} ./examples/plugins $(SYSTEM_PKGS) ./...

# Packages that share state between goroutines on the request path, or in sessions and stores.
RACE_PKGS := ./host/{session,store} ./plugins/runner ./internal/client ./sdk/dona ./sdk/dona/{donagrpc,identity,svidfile} \
  ./internal/{client,ingress}/... ./sdk/{worker,worker/upstream,plugin} ./cmd/dona/internal/{proxy,proxy/endpoint,register} \
  ./cmd/proxy-gateway/internal/{forward,wait} ./cmd/proxy-checker/internal/session

# These share state too, but take over a quarter of an hour with the race detector. .ci/run does
# that with their suites.
SUITE_RACE_PKGS := ./host ./host/{api,cluster,healthcheck,identity,internal,plugins,release,residency,service,snapshot,wiring}/... \
  ./host/{apply,audit,delivery,notify,planner,pool,pool/members,pool/totals} ./host/store/{backup,embedded,oldrecords,redis} ./plugins

# $(call except,PATTERNS) lists every package that does not match the patterns.
except = $(if $(1),$$($(GO) list ./... | grep -vxF "$$($(GO) list $(1))"),./...)

.PHONY: help
help: ## list the targets
	@awk -F':.*## ' '/^[a-z-]+:.*## /{printf "  make %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## build the programs into bin/
	@mkdir -p $(BIN)
	$(GO) build -o $(BIN)/ ./cmd/...

.PHONY: dist
dist: ## build archives, packages, an image and the Helm chart into dist/; accepts VERSION and PLATFORMS
	$(GO) -C .ci/dist run . -version '$(VERSION)' -platforms '$(PLATFORMS)'

# The tests of the packages and the image share this build.
.PHONY: dist-quick
dist-quick:
	$(GO) -C .ci/dist run . -out $(CACHE)/dist -platforms linux/$$($(GO) env GOARCH) $(if $(RELEASE),,-quick)

.PHONY: run
run: build ## run the tour: services with mTLS, a flag, plugins, two releases, residency and a proxy pool
	@.ci/install python3 || true # without it, the tour skips one service
	@$(BIN)/dona tour

.PHONY: demo
demo: build ## run the website demo: two broken versions are stopped, and a good one is promoted
	@$(BIN)/dona demo

.PHONY: run-plugin
run-plugin: build ## run the plugin demo: a plugin is copied into a running host, and decides two releases
	@$(BIN)/dona demo --plugin

.PHONY: egress
egress: build ## run the proxy pool demo: rotation, a sticky session and failover
	@$(GO) build -o $(BIN)/ ./examples/egress
	@$(BIN)/egress -bin $(BIN)

# Without TAGS, this reuses all that make build has compiled. .ci/run sets them as in its other tiers,
# and EXCEPT to the packages whose quick tests it has already run with the race detector.
.PHONY: test
test: ## run the quick tests; requires only Go and make
	@.ci/install $(SERVERS) || true
	@.ci/test $@ -tags '$(TAGS)' -short -timeout 20m $(TESTFLAGS) $(call except,$(SYSTEM_PKGS) $(EXCEPT))
	@echo 'The system tests are left to make test-long.'

.PHONY: test-long
test-long: tools ## run the quick, long and fault injection tests; accepts PKGS and REPEAT=1
	@.ci/test $@ -tags faults -timeout 40m $(TESTFLAGS) $(or $(PKGS),$(ALL_PKGS))

.PHONY: stress
stress: CONCURRENCY := -p 1 -parallel 4
stress: ## repeat tests while pausing their processes; accepts PKGS, RUN, SEED and COUNT; requires Linux
	@.ci/install ps $(SERVERS)
	@mkdir -p $(CACHE); : >$(CACHE)/pauses.log; first=$(or $(SEED),$$((RANDOM + 1))); \
	for ((seed = first; seed < first + $(or $(COUNT),3); seed++)); do \
	  echo "SEED=$$seed"; \
	  STRESS_SEED=$$seed RAPID_SEED=$$seed .ci/test $@ -tags faults -timeout 60m -run '$(value RUN)' $(TESTFLAGS) $(or $(PKGS),$(SYSTEM_PKGS)); \
	done

.PHONY: test-kubernetes
test-kubernetes: ## test dona-kube and the Helm chart against a real API server
	@.ci/install $(KUBE_TOOLS) || [ -z "$${CI:-}" ]
	@TEST_MODULE=cmd/dona-kube .ci/test $@ -timeout 35m ./...

.PHONY: test-controller
test-controller: ## run the quick tests of dona-kube, and its main scenario with the Helm chart
	@.ci/install $(KUBE_TOOLS) || [ -z "$${CI:-}" ]
	@TEST_MODULE=cmd/dona-kube .ci/test $@-quick -short $(TESTFLAGS) ./...
	@TEST_MODULE=cmd/dona-kube .ci/test $@ -timeout 20m -run '^TestChart$$' ./internal/e2e

.PHONY: test-kubelet
test-kubelet: dist-quick ## release, upgrade and restore with the chart and the image on a real kubelet; requires root on Debian and cgroup v1
	@.ci/install $(KUBE_TOOLS) busybox containerd containernetworking-plugins kube-proxy kube-scheduler kubelet nft runc
	previous=$$(.ci/compat packages); for test in TestKubelet TestKubeletUpgrade; do \
	  $(GO) -C cmd/dona-kube test -v -count=1 -vet=off -timeout 30m -run "^$$test\$$" ./internal/e2e -dist '$(CURDIR)/$(CACHE)/dist' -previous "$$previous"; \
	done

.PHONY: race
race: tools ## run the quick and the long tests with the race detector; requires a C compiler
	@GORACE='atexit_sleep_ms=10 halt_on_error=1' .ci/test $@ -race -timeout 30m $(TESTFLAGS) \
	  $(or $(PKGS),$(call except,./proto/... $(SYSTEM_PKGS)) ./internal/testing/e2e/{checker,gateway})

.PHONY: race-quick
race-quick: tools ## run the quick tests of RACE_PKGS with the race detector; accepts PKGS; requires a C compiler
	@GORACE=atexit_sleep_ms=10 .ci/test $@ -tags faults -race -short -timeout 20m $(TESTFLAGS) $(or $(PKGS),$(RACE_PKGS))

# .ci/run takes the packages of its suites from these lists, in this order.
.PHONY: list-long list-race
list-long:
	@$(GO) list -e -tags faults $(ALL_PKGS)
list-race:
	@$(GO) list -e -tags faults $(SUITE_RACE_PKGS)

# .ci/run fills the build cache for make compat and make test-controller while the long tests wait.
.PHONY: precompile
precompile:
	$(GO) -C cmd/dona-kube list -export -deps -test ./... >/dev/null
	.ci/compat build

.PHONY: faults
faults: test-long ## alias for test-long

.PHONY: soak
soak: ## run the whole system under random faults; accepts SEED, RUNS, ONLY, PARALLEL and COMMIT
	@.ci/install redis-server redis-sentinel
	@.ci/soak '$(COMMIT)' -seed $(or $(SEED),0) -runs $(or $(RUNS),1) -only '$(ONLY)' -parallel $(or $(PARALLEL),4)

.PHONY: soak-ci
soak-ci: ## run the soak test with fixed seeds that have every kind of action
	@$(MAKE) --no-print-directory soak SEED=cover

.PHONY: api-check
api-check: ## check the supported Go packages against the previous release
	@.ci/compat api

.PHONY: compat
compat: api-check ## open every release's saved data; run the previous one's guides, and upgrade from it
	@.ci/install $(COMPAT_TOOLS) || true
	@.ci/compat

.PHONY: test-dist
test-dist: dist-quick ## install and run the packages and the image; requires root on Debian; RELEASE=1 uses the release compiler flags
	@.ci/install $(DIST_TOOLS)
	$(GO) -C .ci/dist test -count=1 -vet=off .
	$(GO) -C .ci/dist test -count=1 -vet=off -timeout 45m $(TESTFLAGS) ./acceptance -dist '$(CURDIR)/$(CACHE)/dist'

.PHONY: test-setup
test-setup: dist-quick ## follow docs/deploy/server.md with the deb, systemd and a test CA; requires root on Debian
	@.ci/install $(SETUP_TOOLS)
	$(GO) -C .ci/dist test -v -count=1 -vet=off -timeout 40m -tags systemd -run '^TestWebsite' ./acceptance -dist '$(CURDIR)/$(CACHE)/dist'

.PHONY: test-ship
test-ship: ## ship a directory with a persistent path and a worker, with the deb and systemd; skipped without root
ifeq ($(shell id -u),0)
	@$(MAKE) --no-print-directory dist-quick
	@.ci/install $(SHIP_TOOLS)
	$(GO) -C .ci/dist test -v -count=1 -vet=off -timeout 15m -tags systemd -run '^TestShipBriefly$$' ./acceptance -dist '$(CURDIR)/$(CACHE)/dist'
else
	@echo 'Skipped make test-ship, which requires root.'
endif

.PHONY: test-sites
test-sites: ## test the proxy with Socket.IO clients, a certificate renewal, Verdaccio, GraphQL clients and small teams, and the sidecars with Miniflux
	@.ci/install gunicorn ip node npm pebble postgres python3-django
	GOBIN='$(USER_CACHE)/tools/bin' $(GO) install miniflux.app/v2@v2.3.5
	npm install --ignore-scripts --no-fund --no-audit --no-package-lock --loglevel=error --prefix cmd/dona/internal/proxy/testdata/socketio
	DONA_TEST_SITES=1 $(GO) test -count=1 -v ./cmd/dona/internal/proxy -run 'TestSocketIO|TestCertificateRenewal'
	DONA_TEST_SITES=1 $(GO) test -count=1 -v -timeout 45m -parallel 1 ./internal/testing/e2e/verdict -run 'TestRegistry|TestSmallTeams|TestGraphQLClients'
	DONA_TEST_SITES=1 $(GO) test -count=1 -v ./internal/testing/e2e/sidecar -run TestMiniflux

.PHONY: test-apps
test-apps: ## release real applications, with and without mistakes; resumes; accepts TESTS, RUN and PARALLEL; requires Linux and micromamba
	@.ci/install chromium-headless-shell git ip nginx node npm unshare
	@GO='$(GO)' TESTS='$(TESTS)' RUN='$(value RUN)' .ci/apps
	$(if $(TESTS)$(value RUN),,if [ "$$EUID" = 0 ]; then $(MAKE) test-guides; else echo 'Skipped make test-guides, which requires root.'; fi)

.PHONY: test-guides
test-guides: dist-quick ## follow the website and Kubernetes guides with real sites; part of test-apps; requires root on Debian, pip and micromamba
	@.ci/install $(SETUP_TOOLS) $(KUBE_TOOLS) node npm ps
	@GO='$(GO)' .ci/apps guides

# .ci/run installs the tools of its TARGETS first, so that no package changes under a running test.
# It also downloads the Go modules then, because a download can time out in its low-priority steps.
TARGET_TOOLS = $(if $(filter compat,$(TARGETS)),$(COMPAT_TOOLS)) $(if $(filter test-controller test-kubernetes,$(TARGETS)),$(KUBE_TOOLS)) \
  $(if $(filter test-dist,$(TARGETS)),$(DIST_TOOLS)) $(if $(filter test-setup,$(TARGETS)),$(SETUP_TOOLS)) \
  $(if $(filter test-ship,$(TARGETS)),$(SHIP_TOOLS))

.PHONY: tools
tools: ## install the servers and clients that the long tests use, where possible
	@.ci/install $(TEST_TOOLS) $(TARGET_TOOLS) || [ -z "$${CI:-}" ]
	@$(MAKE) --silent $(UI_DEPS) || [ -z "$${CI:-}" ]
	@$(if $(TARGETS),for module in . cmd/dona-kube .ci/dist; do $(GO) -C $$module mod download || true; done)

.PHONY: fuzz-short
fuzz-short: ## run each fuzz target for 20 seconds
	@$(GO) list ./... | while read -r pkg; do \
	  for f in $$($(GO) test -list '^Fuzz' $$pkg | grep '^Fuzz' || true); do \
	    echo "$$pkg $$f"; $(GO) test -run '^$$' -fuzz "^$$f\$$" -fuzztime 20s $$pkg; \
	  done; done

.PHONY: bench
bench: ## run the benchmarks and update docs/contributing/benchmarks.md; JOB=NAME runs one, with options in ARGS
ifneq ($(JOB),verdict)
	@.ci/install redis-server $(if $(filter fleet%,$(JOB)),etcd,$(if $(filter sidecar reads,$(JOB)),consul nginx,$(if $(filter refusals,$(JOB)),,caddy consul h2load haproxy nginx npm traefik wrk) microsocks tinyproxy))
endif
ifeq ($(filter-out reads,$(JOB)),)
	@.ci/install chromium curl
	@$(MAKE) --no-print-directory $(UI_DEPS)
endif
	cd internal/testing/bench && $(GO) run . -job '$(JOB)' -write ../../../docs/contributing/benchmarks.md $(ARGS)

.PHONY: bench-gateway
bench-gateway: ## benchmark the gateway against HAProxy, Squid and net/http
	@.ci/install haproxy squid
	cd internal/testing/bench && $(GO) run . -job gateway -write ../../../docs/contributing/benchmarks.md

.PHONY: bench-kubernetes
bench-kubernetes: ## benchmark dona-kube with 500 and 5,000 pods
	@.ci/install $(KUBE_TOOLS)
	$(GO) -C cmd/dona-kube test -v -run '^$$' -bench . -benchtime 1x ./internal/e2e

.PHONY: cover
cover: tools ## report test coverage by package
	@.ci/test $@ -timeout 30m -coverprofile=$(CACHE)/cover.out $(TESTFLAGS) $(call except,./proto/...)
	$(GO) tool cover -func=$(CACHE)/cover.out | tail -1

# errcheck applies to the lines that were added or changed after this commit.
ERRCHECK_SINCE := 97fc0726270bc3f5eb94086b25cf68e7b26ab569

# lint-conditions applies to the lines that were added or changed after this commit.
CONDITIONS_SINCE := 9ab8ac8a73581b1d6e481f3c5205b37ef8f54cbc

# Above its default limit, git takes the files that have moved since those commits for new ones.
lint lint-conditions: export GIT_CONFIG_PARAMETERS := 'diff.renameLimit=100000'

.PHONY: lint-conditions
lint-conditions: ## check changed Go lines for long conditions and untested side effects in headers
	$(GO) -C .ci/tools run ./conditions '$(CURDIR)' $(CONDITIONS_SINCE)

.PHONY: lint
lint: api-check lint-conditions ## run lint-conditions, gofmt, go vet, the linters in .golangci.yml, errcheck, flake8 and mypy
	@test -z "$$(gofmt -l $$(git ls-files '*.go'))" || { gofmt -l $$(git ls-files '*.go'); echo 'run gofmt -w on these'; exit 1; }
	@.ci/install flake8 mypy
	flake8 --max-line-length 100 $$(git ls-files '*.py')
	mypy --strict --disable-error-code import --follow-imports skip --cache-dir $(CACHE)/mypy $$(git ls-files '*.py' ':!internal/testing/e2e/verdict/testdata/*' ':!.ci/dist/acceptance/testdata/photos/*' ':!internal/testing/e2e/owntests/testdata/shop/runners/*')
	$(GO) -C internal/testing/bench vet ./...
	$(GO) -C .ci/tools test ./conditions ./apicheck
	lint=$$(.ci/linter); for module in . cmd/dona-kube .ci/dist; do \
	  (cd $$module && "$$lint" run ./... && "$$lint" run --enable-only errcheck --new-from-rev $(ERRCHECK_SINCE) ./...); \
	done

TYPECHECK = $(GO) -C .ci/tools run ./typecheck '$(CURDIR)'

.PHONY: cross
cross: ## type-check for Linux on ARM, macOS and Windows
	$(TYPECHECK) linux arm64 ./...
	$(TYPECHECK) darwin arm64 ./...
	$(TYPECHECK) windows amd64 ./sdk/... ./cmd/dona

UI      := host/console
UI_DEPS := $(UI)/node_modules/.package-lock.json

.PHONY: ui
ui: $(UI_DEPS) ## format the web console's source and rebuild its embedded files
	cd $(UI) && npm run --silent build

.PHONY: ui-check
ui-check: $(UI_DEPS) ## type-check and lint the web console; check its embedded build and size
	cd $(UI) && npm run --silent check

$(UI_DEPS): $(UI)/package-lock.json
	@.ci/install node npm
	cd $(UI) && npm ci --loglevel=error

.PHONY: proto
proto: buf ## generate Go code from the .proto files
	$(BUF) generate

.PHONY: docs
docs: ## generate the pages and tables in docs/reference, and the schema of service files
	$(GO) run ./host/api/internal/apiref
	UPDATE_DOCS=1 $(GO) test -count=1 -p 1 ./host ./host/config ./host/pool/poolconfig ./cmd/dona/internal/proxy ./cmd/proxy-{gateway,checker}{,/internal/settings} -run '^(TestReferenceTables|TestHost)$$'
	UPDATE_DOCS=1 $(GO) -C cmd/dona-kube test -count=1 . -run '^TestReferenceTables$$'
	UPDATE_SCHEMA=1 $(GO) test -count=1 ./host/api -run '^TestApplySchema$$'
	UPDATE_DOCS=1 $(GO) test -count=1 ./cmd/dona/internal/cli -run '^TestThePageHasEveryCommand$$'
	UPDATE_DOCS=1 $(GO) test -count=1 ./builtin -run '^TestThePageHasEveryOption$$'

SITE      := .ci/site
SITE_DEPS := $(SITE)/node_modules/.package-lock.json

.PHONY: docs-site
docs-site: $(SITE_DEPS) ## render the manual as a site with search, into .cache/site; fails on a broken link
	cd $(SITE) && npm run --silent build
	@echo 'To read it at http://127.0.0.1:8000/, run: python3 -m http.server -b 127.0.0.1 -d $(CACHE)/site'

.PHONY: test-docs-site
test-docs-site: docs-site ## render the manual, and test that a broken link fails that
	cd $(SITE) && npm test --silent

$(SITE_DEPS): $(SITE)/package-lock.json
	@.ci/install node npm
	cd $(SITE) && npm ci --loglevel=error

.PHONY: proto-check
proto-check: buf ## check that generated code is current and the protocol is compatible
	$(BUF) generate
	@git diff --exit-code -- proto || { echo 'generated code is out of date: run make proto and commit the result'; exit 1; }
	@test -z "$$(git status --porcelain -- proto)" || { git status --short -- proto; echo 'these generated files are not committed'; exit 1; }
	$(BUF) breaking --against proto/baseline.binpb

.PHONY: proto-baseline
proto-baseline: buf ## record the protocol of a release as the baseline
	$(BUF) build --exclude-source-info -o proto/baseline.binpb

.PHONY: buf
buf:
	@.ci/install node npm
	@$(BUF) --version >/dev/null 2>&1 || npm install --no-fund --no-audit --loglevel=error --prefix '$(BUF_DIR)' @bufbuild/buf@$(BUF_VER)

.PHONY: egress-clients
egress-clients: ## test the gateway with curl, git, Go, Node.js and Chromium
	@.ci/install chromium curl git node npm
	npm install --no-fund --no-audit --no-package-lock --loglevel=error --prefix internal/testing/e2e/egress/testdata/node
	EGRESS_CLIENTS=all $(GO) test -count=1 -run 'TestClients$$' ./internal/testing/e2e/egress

.PHONY: egress-realtime
egress-realtime: ## test a mostly bad proxy list and two minutes of list turnover; requires an idle machine
	$(GO) test -v -count=1 -timeout 30m -run '^TestMostlyBadList$$' ./internal/testing/e2e/gateway -realtime 1m
	@.ci/install microsocks squid tinyproxy
	$(GO) test -v -count=1 -run '^TestListTurnover$$' ./internal/testing/e2e/pools -turnover 2m

.PHONY: node-client
node-client: ## test the Node.js client example against the Go SDK
	@.ci/install node npm
	npm install --no-fund --no-audit --no-package-lock --loglevel=error --prefix examples/node-client
	$(GO) test -count=1 -run TestNode ./sdk/dona

.PHONY: node-plugin
node-plugin: ## run the conformance suite on the Node.js plugin example
	@.ci/install node npm
	npm install --no-fund --no-audit --no-package-lock --loglevel=error --prefix examples/plugins/node-http
	$(GO) test -count=1 -run TestNode ./examples/plugins

.PHONY: clean
clean: ## remove bin/, dist/, .cache/ and the development store in .dona/
	rm -rf $(BIN) dist $(CACHE) .dona
