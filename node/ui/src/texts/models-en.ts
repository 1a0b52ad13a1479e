/** English texts for model versions, rollouts and LoRAs. */

const phases: Record<string, string> = {
  fetching: "fetching",
  probing: "probing",
  canary: "canary",
  switching: "switching",
  succeeded: "succeeded",
  rolled_back: "rolled back",
};

const origins: Record<string, string> = {
  setting: ", as set",
  schedule: ", by its schedule",
  file_name: ", by its file's name",
  guess: " is a guess; set engine.variant",
};

const causes: Record<string, string> = {
  requested: "An operator rolled it back",
  disk_full: "A node could not store the candidate",
  load_failed: "The candidate did not load, or failed its self-test",
  probe_failed: "A probe failed on the candidate",
  slower: "The candidate is too slow",
  jobs_failed: "Too many jobs failed on the candidate",
  canaries_lost: "Too many canary nodes stopped responding",
  timed_out: "A phase exceeded its time limit",
};

export const modelsEn = {
  loras: "LoRAs",
  loraAdd: "Add a LoRA …",
  loraWeight: (name: string) => `Weight of ${name}`,
  loraRemove: (name: string) => `Remove ${name}`,
  faultLoraCount: (most: number) => `At most ${most} LoRAs.`,

  modelsTitle: "Models",
  modelsNone: "No node has loaded a model yet.",
  modelsNeedUpgrade: "Model versions need feature level 8. Upgrade every node.",
  policyPinned: "The active version is pinned.",
  policyMajority: "The active version follows the majority of the nodes.",
  policyMixed: "Mixed versions are allowed, so rollouts are off.",
  modelVersions: "Model versions",
  activeVersion: "active",
  previousVersion: "previous",
  candidate: "candidate",
  storedOn: "Stored on",
  nodeIds: (ids: string) => `Nodes: ${ids}`,
  noHolder: "No responding node",
  nodesOf: (some: number, all: number) => `${some} of ${all} nodes`,
  added: "Added",
  variant: (name: string, origin: string) => `Variant ${name}${origins[origin] ?? ""}`,
  addVersionWith: "To add a version, run",

  nodeVersions: "Version of each node",
  loadedVersion: "Loaded version",
  canary: "canary",
  getsJobs: "serving",
  getsNoJobs: "wrong version, gets no jobs",
  engineNotReady: "engine not ready",
  switchesTo: (name: string) => `switching to ${name}`,
  differsIn: (files: string) => `Differs in ${files}`,
  fetchedBytes: (done: string, total: string) => `Fetched ${done} of ${total}`,
  storageFault: (kind: string, name: string, detail: string) =>
    `Cannot ${kind === "disk" ? "store" : "fetch"} ${name}: ${detail}`,

  rolloutOf: (from: string, to: string) => `Rollout from ${from} to ${to}`,
  rolloutPhase: (phase: string) => phases[phase] ?? "unknown",
  startedAt: (time: string) => `started ${time}`,
  fetchedBy: (some: number, all: number) => `${some} of ${all} nodes have the candidate's files.`,
  probingOn: (node: number) => `Node ${node} generates the probe images on both versions.`,
  canaryGets: (node: number, percent: number) =>
    `Node ${node} runs the candidate and gets ${percent} % of the jobs.`,
  awaitsPromotion: "Waiting for you to promote it.",
  soakLeft: (time: string) => `The other nodes switch in ${time}.`,
  switchedOn: (some: number, all: number) => `${some} of ${all} nodes have loaded the candidate.`,
  candidateJobs: (succeeded: number, failed: number, strikes: number) =>
    `Jobs on the candidate: ${succeeded} succeeded, ${failed} failed` +
    (strikes > 0 ? `, of which ${strikes} then succeeded on the stable version.` : "."),
  rollbackCause: (cause: string, node: number) =>
    (causes[cause] ?? "Rolled back") + (node > 0 ? ` (node ${node})` : ""),
  /** An error that the log stores in English. */
  failureText: (text: string): string => text,
  probeImages: "Probe images",
  probeAlt: (prompt: string, name: string) => `“${prompt}” on ${name}`,
  probeNotRun: "not generated",

  rollOut: "Roll out",
  promote: "Promote",
  rollBack: "Roll back",
  canaryShare: "Canary share (%)",
  soakTime: "Soak time (s)",
  promoteManually: "Stay in the canary phase until I promote it",
  confirmRollout: (name: string) => `Roll out ${name}?`,
  confirmPromote: (name: string) => `Promote ${name}?`,
  confirmRollBack: (name: string) => `Roll back to ${name}?`,
  effectRollout: (name: string) =>
    `Every node fetches ${name}. One node tests it and gets a share of the jobs; then the others ` +
    "switch, one at a time.",
  effectAutomaticRollback: "The cluster rolls back by itself if the version fails or is too slow.",
  effectSingleNode: "Only one node generates images: jobs wait while it switches.",
  effectPromote: (name: string) => `The other nodes switch to ${name}, one at a time.`,
  effectAbort: (name: string) => `The rollout ends, and nodes that switched load ${name} again.`,
  effectRevert: (name: string) => `The nodes switch to ${name}, one at a time, without probes.`,
};
