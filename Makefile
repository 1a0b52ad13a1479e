# Atelier. `make` lists the targets; what each needs it installs, or names the one command that does.

SHELL := /bin/bash
.DEFAULT_GOAL := help

PYTHON  ?= python3
MODEL   ?= node/diffusion/toy/model
PROMPT  ?= a cat on a blue background
SEED    ?= 7
GOLDEN  ?= node/diffusion/tests/golden
OUT     ?= target/parity
# An hour is for whole peers, whose seeds take a second each.
RIG     ?= $(if $(MINUTES),cluster,core)
SEEDS   ?= 200
CUTS    ?= 20
KILLS   ?= 50
CANCELS ?= 1000
ROUNDS  ?= 200
JOBS    ?= 1000000

# Handed over by the environment, so that the shell never reads a prompt.
export MODEL PROMPT SEED PYTHON JOBS
TARGET = $(or $(CARGO_TARGET_DIR),target)
BIN = $(TARGET)/release

# CUDA=1 or CUDA=0 builds with or without CUDA. By default a package has it, since it may run on another
# machine. Other targets have it only where NVIDIA's driver is installed, since it takes minutes to build.
ifneq ($(filter $(CUDA),0 1)/$(words $(CUDA)),$(CUDA)/1)
  ifeq ($(origin CUDA),command line)
    $(error CUDA is '$(CUDA)', expected 0 or 1)
  else ifneq ($(CUDA),)
    # Other software uses this name for a toolkit's path or version.
    $(warning ignoring CUDA='$(CUDA)' from the environment, expected 0 or 1)
  endif
  WITH_CUDA := $(shell source .ci/lib && has_nvidia_driver && echo 1)
  package: WITH_CUDA := 1
else
  WITH_CUDA := $(filter 1,$(CUDA))
endif
BACKENDS = $(if $(WITH_CUDA),with CUDA (CUDA=0 leaves it out),for the CPU only (CUDA=1 adds CUDA))

# The page is built where Node is; a program without it has a plain one, which still draws.
PAGE := $(if $(shell command -v npm 2>/dev/null),node/ui/dist/index.html)
BUILD = cargo build --locked --workspace --bin atelier --bin atelierd $(if $(WITH_CUDA),--features atelier-node/cuda)
# A short-lived cluster does without jemalloc.
QUICK = --no-default-features --features atelier-client/cli

# The rig of processes looks for the daemon beside itself.
SIMULATION = cargo run --profile $(if $(filter process,$(RIG)),release,simulation) --locked -p atelier-simulation --

# As `make test` builds them, so that what is there already is not built again.
SUITE = cargo test --locked --workspace --test suite
# The benchmarks start the release programs.
BENCH = $(BUILD) --release && cargo bench --locked --workspace --bench

# `make -j package images` must not use the previous package. Cargo uses every core anyway.
.NOTPARALLEL:

# Every target but the web UI's file.
.PHONY: $(shell sed -nE 's/^([a-z-]+):.*/\1/p' Makefile)

##@ Most people need these

demo: tools $(PAGE) ## Build, start three nodes, generate an image and survive a killed node: make demo PROMPT="a dog" SEED=7 MODEL=DIR SIZE=256 STEPS=8 PRECISION=q8_0 PEERS=3
	@echo "building $(BACKENDS); the first time takes minutes, later ones seconds"
	@$(BUILD) $(if $(WITH_CUDA),--release,$(QUICK))
	@"$(TARGET)/$(if $(WITH_CUDA),release,debug)/atelier" demo --model "$$MODEL" --prompt "$$PROMPT" --seed "$$SEED" --directory demo --failover=auto \
		$${SIZE:+--size "$$SIZE"} $${STEPS:+--steps "$$STEPS"} $${PRECISION:+--precision "$$PRECISION"} $${PEERS:+--peers "$$PEERS"}

test: tools ## Run the tests and a sample of simulation seeds. CI runs this and make lint.
	@.ci/test

test-crate: tools ## Test one crate, reusing the build of make test: make test-crate P=http ONLY=openai
	@cargo test --locked -p "atelier-$(P)" -p workspace-hack --tests -- $(ONLY)

lint: tools ## Check the formatting and the crates' licences, and run clippy, Ruff and mypy.
	@.ci/lint

fix: ## Format and apply lint suggestions; changes files.
	@cargo fmt --all
	@cargo fmt --manifest-path simulation/fuzz/Cargo.toml
	@cargo clippy --workspace --fix --allow-dirty --allow-staged --all-targets

simulate: tools ## Run random fault simulations: make simulate SEEDS=1000, MINUTES=60, RIG=cluster SEEDS=100, RIG=wire SEEDS=20, RIG=process SEEDS=5
	@[ "$(RIG)" != process ] || cargo build --release --locked -q -p atelier-node
	@$(SIMULATION) run --rig "$(RIG)" $(if $(MINUTES),--minutes "$(MINUTES)",--seeds "$(SEEDS)")

bench: tools ## Benchmark the cluster against the machine's own limits; writes target/benchmarks.md.
	@$(BENCH) cluster
	@[ -n "$(ONLY)" ] || $(MAKE) --no-print-directory bench-failover

package: tools $(PAGE) ## Build a tarball and a Debian package for glibc 2.28 (with cargo-zigbuild), and the Python wheel, in target/package/; CUDA=0 leaves CUDA out.
	@echo "building $(BACKENDS)"
	@programs=$$(node/scripts/build-release $(if $(WITH_CUDA),--features atelier-node/cuda)) && \
		ATELIER_PROGRAMS="$${ATELIER_PROGRAMS:-$$programs}" node/scripts/package

##@ Build and run

help: ## List the targets; ALL=1 describes each.
	@awk -v all="$(ALL)" -f node/scripts/help.awk Makefile

tools: ## List the build tools that are missing on this machine.
	@command -v cc >/dev/null || { echo "a C linker is missing; run: apt-get install -y build-essential" >&2; exit 1; }
	@command -v cargo >/dev/null || { echo "cargo is missing; install Rust 1.100 or newer from your distribution or rustup" >&2; exit 1; }

setup: tools ## Install what the tests need; Debian packages need root.
	@.ci/setup

check: tools ## Type-check the cluster, without burn.
	@cargo check --locked

page: $(PAGE) ## Build the web UI, if npm is installed.
	@[ -n "$(PAGE)" ] || echo "npm is missing, so atelierd gets the basic web UI; install Node.js 26 or newer"

node/ui/dist/index.html: node/ui/package-lock.json node/ui/index.html node/ui/vite.config.ts node/http/tests/golden/openapi.json \
		$(shell find node/ui/src -type f ! -name openapi.d.ts 2>/dev/null)
	@echo "building the web UI"
	@(cd node/ui && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error && npm run --silent build) \
		|| echo "the web UI could not be built, so atelierd gets the basic one; docs/internals/development.md has what it needs" >&2

drill: tools $(PAGE) ## Start two regions and a witness, and rehearse the loss of the primary: make drill FOR=20s
	@$(BUILD) $(if $(WITH_CUDA),--release,$(QUICK))
	@node/scripts/drill "$(TARGET)/$(if $(WITH_CUDA),release,debug)" "$$MODEL" demo/drill.html --for "$${FOR:-20s}"

train: ## Train the bundled model again (an hour or two on two cores; see its README for what it needs).
	@cd node/diffusion/toy && python3 train.py

##@ After make package

images: ## Build the container images atelier and atelier:cuda: make images BUILDER=podman BASE=ubuntu:24.04 CUDA=0
	@node/scripts/images

chart: ## Add the Helm chart to target/package/.
	@command -v helm >/dev/null || { echo "helm is missing; see https://helm.sh/docs/intro/install/" >&2; exit 1; }
	@helm package node/deploy/helm/atelier --destination "$(TARGET)/package"

checksums: ## Write target/package/SHA256SUMS.
	@cd "$(TARGET)/package" && sha256sum atelier* >SHA256SUMS

##@ More tests

test-full: tools ## make test and make lint, known vulnerabilities, the API check, the releases' Python tests, the slow tests, make card, trained weights, the release build, the packages, the container images, the GitHub workflows, Kubernetes, the upgrade, the browser, all seeds, mutants and fuzzing.
	@.ci/test-full

verify: test lint ## Run the tests and lints that a change must pass; modifies no files.
	@cargo doc --locked --no-deps -q

python-test: tools ## The Python client's tests: make python-test ONLY=failover
	@.ci/setup
	@cargo build --locked --workspace --bins
	@.ci/python-client -k "$(ONLY)"

page-test: tools ## Run the web UI's unit tests, and browser tests against three nodes: make page-test, or ALL=1 for every test
	@.ci/setup full
	@.ci/page unit
	@$(BUILD) --bin production-layout --bin checkpoint
	@.ci/page e2e $(if $(ALL),all)

parity: tools ## Compare the model with golden tensors: make parity GOLDEN=DIR OUT=DIR
	@cargo build --locked --workspace --bin parity
	@"$(TARGET)/debug/parity" "$(GOLDEN)" "$(OUT)"

acceptance: tools ## Generate and score 100 fixed prompts with the bundled model.
	@cargo test --locked -p atelier-diffusion -p workspace-hack --test suite acceptance:: -- --nocapture

card: tools ## Test the CUDA engine's kernels, parity, memory and cuDNN plans; uses a simulated GPU if there is no real one.
	@node/scripts/card

gpu-kit: tools $(PAGE) ## Build target/gpu-kit.tar.xz, which runs the GPU checklist on a machine without Rust or a network.
	@node/scripts/gpu-kit pack

gpu-report: tools $(PAGE) ## Run the GPU kit in place, with the results in target/gpu-results/: make gpu-report MODEL=DIR PARTS=compare
	@node/scripts/card report $(PARTS) $(if $(filter file,$(origin MODEL)),,--model "$$MODEL")

##@ Fault tests

kills: tools ## Kill nodes with SIGKILL at random times, including during startup: make kills ROUNDS=200
	@ROUNDS="$(ROUNDS)" $(SUITE) kills:: -- --nocapture

resume: tools ## Kill workers at random steps; plain, multistep, controlled and upscaled images must stay the same: make resume KILLS=50
	@KILLS="$(KILLS)" $(SUITE) resume:: -- --nocapture

pool-kills: setup ## Kill ComfyUI servers, their workers and the leader; every workflow must have one result: make pool-kills WORKFLOWS=200
	@$(SUITE) pools::crashes::two_hundred -- --nocapture

webhook-kills: setup ## Kill the leader ten times while a receiver fails; all 500 webhooks must arrive and verify.
	@$(SUITE) production::webhooks::five_hundred -- --nocapture

soak: tools ## Cancel jobs at random times and check for leaks: make soak CANCELS=1000
	@CANCELS="$(CANCELS)" $(SUITE) cancel:: -- --nocapture

power-cut: tools ## Simulate repeated power cuts on three nodes' disks; needs root: make power-cut CUTS=20
	@POWER_CUTS="$(CUTS)" $(SUITE) power_cut:: -- --nocapture

storage: tools ## Repeatedly kill and corrupt one node's store: make storage ROUNDS=200
	@ATELIER_TEST_ROUNDS="$(ROUNDS)" cargo test --locked --workspace --test raft -- --nocapture --test-threads 1 kill:: power:: damage::

disaster: tools ## Lose a site and then every disk, with a generated full-size checkpoint; needs 40 GB of disk.
	@.ci/setup
	@cargo build --locked --workspace --bin checkpoint
	@model=$$(mktemp -d); trap 'rm -rf "$$model"' EXIT; \
		"$(TARGET)/debug/checkpoint" generate "$$model/z-image" --format gguf --quantization q4_k_m && \
		CI=true FULL_SIZE_MODEL="$$model/z-image" $(SUITE) production::disaster:: -- --nocapture

upgrade: tools ## Upgrade a cluster under load from each release, or from a commit: make upgrade PREVIOUS=HEAD~1
	@.ci/upgrade $(PREVIOUS)

fuzz: tools ## Fuzz each parser for some minutes: make fuzz MINUTES=10 TARGET=prompt
	@.ci/fuzz "$(or $(MINUTES),1)" $(if $(filter command line,$(origin TARGET)),$(TARGET))

##@ Simulation

reproduce: tools ## Replay one simulation step by step: make reproduce SEED=7
	@[ "$(RIG)" != process ] || cargo build --release --locked -q -p atelier-node
	@$(SIMULATION) reproduce --rig "$(RIG)" --seed "$(SEED)"

coverage: tools ## Report which faults and code paths the simulation reaches: make coverage RIG=cluster SEEDS=100
	@$(SIMULATION) coverage --rig "$(RIG)" --seeds "$(SEEDS)"

mutants: tools ## Inject known bugs one at a time, and check that each is detected: make mutants ONLY=lost-wakeup
	@cargo run --profile simulation --locked -p atelier-simulation --features mutants -- mutants $(ONLY:%=--only %) \
		--hints simulation/tests/mutant-seeds.json $(if $(UPDATE_GOLDEN),--update-hints)

##@ Benchmarks

# Each runs the benchmark of its name, which reads its variables from the environment.
BENCHES = bucket endurance failover fleet http keys log models pool queue served storage
$(BENCHES:%=bench-%): bench-%: tools
	@$(BENCH) $*

bench-bucket: ## Memory of a large backup to MinIO, and submits while it hangs; needs 2 x GB of disk: make bench-bucket GB=5 PAIRS=15
bench-endurance: ## Measure hours of load, 100,000 queued jobs and 1,000,000 retained jobs: make bench-endurance ONLY=half-load MINUTES=10
bench-failover: ## Measure 60 leader failovers of three kinds: make bench-failover RUNS=20
bench-fleet: setup ## Scale to 32 and to 1,000 workers, kill half and the leader, and measure a worker's cost and the time between jobs: make bench-fleet WORKERS=32 CROWD=1000 ONLY=busy
bench-http: ## Compare HTTP with nginx and the engine alone, and three nodes' throughput with one's.
bench-keys: ## Measure the cost of API keys, and the time that a revocation takes: make bench-keys PAIRS=11
bench-log: ## Measure entries per second of one log, of a plain file and of three Raft nodes.
bench-models: ## Compare a model's transfer to two nodes with a plain copy; needs 4 x GB of disk: make bench-models GB=5
bench-pool: setup ## Compare a ComfyUI server's throughput behind a pool and alone: make bench-pool PAIRS=3
bench-queue: ## Compare the queue with etcd, RabbitMQ and NATS, or with another release: make bench-queue AGAINST=PATH/atelierd
bench-served: ## Compare llama.cpp's throughput and first token through the cluster and directly: make bench-served STREAMS=8 PAIRS=5
bench-storage: ## Measure the disk use, memory and restart time of one node's store after many jobs: make bench-storage JOBS=1000000
bench-doors: bench-http

bench-region: tools ## Measure region failover at a 30 ms round trip, and through each load balancer: make bench-region RUNS=20
	@$(BENCH) region
	@$(BENCH) entrance

bench-engine: tools ## Compare each stage with PyTorch on the CPU: make bench-engine PYTHON=python3 ONLY=full|estimate EDGES=256 ROUNDS=3 WEIGHTS=Q4_K_M
ifeq ($(ONLY),full)
	@cargo build --release --locked --workspace --bin checkpoint --example stages
	@"$(PYTHON)" node/bench/python/full.py --programs "$(BIN)" --directory "$(or $(CHECKPOINTS),$(BIN)/checkpoints)" \
		$(LAYERS:%=--layers %) $(RUNS:%=--runs %) $(if $(EDGES),--edges $(EDGES)) $(if $(KEEP),--keep $(KEEP)) \
		$(ROUNDS:%=--rounds %) $(if $(WEIGHTS),--weights $(WEIGHTS)) $(if $(SDCPP),--sdcpp $(filter-out none,$(SDCPP)))
else ifeq ($(ONLY),estimate)
	@"$(PYTHON)" node/bench/python/roofline.py
else
	@$(BENCH) engine
endif

bench-vae: tools ## Compare the VAE in strips with the VAE at once, in time and memory: make bench-vae EDGE=1024 RUNS=3
	@cargo build --release --locked -p atelier-diffusion --bin checkpoint --example vae_cost
	@model=$$(mktemp -d); trap 'rm -rf "$$model"' EXIT; \
		"$(BIN)/checkpoint" generate "$$model/vae" --scale medium --set 'vae.block_out_channels=[128,256,512,512]' >/dev/null && \
		"$(BIN)/examples/vae_cost" "$$model/vae" $(EDGE:%=--edge %) $(RUNS:%=--runs %)

bench-clean: tools ## Time make demo and make test in a fresh clone.
	@.ci/clean
