# Needs jsonnet, promtool (apt-get install jsonnet prometheus) and Node.js. `apply` needs kubectl.
SHELL := /bin/sh
# Folder for the output.
out = generated
# Rules that react so many times as fast, to try them on a real cluster: make generate out=DIR speed=20
speed = 1
sources = $(wildcard *.jsonnet *.libsonnet */*.libsonnet)

.PHONY: help generate lint test live apply

help:
	@echo 'make generate  write rules and dashboards to generated/'
	@echo 'make lint      check the form of sources and rules'
	@echo 'make test      check that generated/ is up to date, and let every alert fire'
	@echo 'make live      try rules and dashboards on a real cluster on this machine'
	@echo 'make apply     apply rules and dashboards to the current Kubernetes context'

generate:
	mkdir -p $(out)/dashboards $(out)/dashboards-import
	{ echo '# Made by `make generate` in charts/monitoring. Do not edit.'; \
	  jsonnet --string --tla-code speed=$(speed) rules.jsonnet; } >$(out)/rules.yaml
	{ echo '# Made by `make generate` in charts/monitoring. Do not edit.'; \
	  printf '%s\n' 'apiVersion: monitoring.coreos.com/v1' 'kind: PrometheusRule' \
	    'metadata:' '  name: dunlin' '  labels:' '    app.kubernetes.io/name: dunlin' 'spec:'; \
	  sed -e 1d -e 's/^/  /' $(out)/rules.yaml; } >$(out)/prometheusrule.yaml
	jsonnet --multi $(out) dashboards.jsonnet >/dev/null
# Helm reads only files inside a chart, and Flux leaves out symbolic links.
ifeq ($(out),generated)
	rm -rf ../dunlin/monitoring && mkdir ../dunlin/monitoring
	cp -R generated/rules.yaml generated/dashboards ../dunlin/monitoring
endif

lint:
	jsonnetfmt --test $(sources)
	promtool check rules --lint=all --lint-fatal generated/rules.yaml
	node --test tests/files.test.mjs

# Generates everything again in a temporary folder, compares it with generated/, and runs the tests there.
test:
	folder=$$(mktemp -d) && trap 'rm -rf "$$folder"' EXIT && \
	$(MAKE) --silent generate out="$$folder/generated" && \
	{ diff -r generated "$$folder/generated" || { echo 'Run `make generate` and commit the result.'; exit 1; }; } && \
	jsonnet --multi "$$folder/generated" tests.jsonnet >/dev/null && \
	promtool check rules "$$folder/generated/panels.json" && \
	promtool test rules "$$folder/generated/scenarios.json" "$$folder/generated/day.json"

live:
	node --experimental-websocket --no-warnings tests/live.mjs

apply:
	kubectl apply --server-side -k .
