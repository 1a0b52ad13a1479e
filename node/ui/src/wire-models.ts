/** The JSON of `/api/v1/models`. `proto/client/v1/models.proto` documents each field. */

export interface Models {
  active: string;
  pinned: boolean;
  mixed: boolean;
  previous: string;
  versions: ModelVersion[];
  nodes: NodeModel[];
  rollout: Rollout | null;
  features: number;
}

export interface ModelVersion {
  id: string;
  name: string;
  model: string;
  bytes: number;
  added_ms: number;
}

export interface NodeModel {
  node: number;
  alive: boolean;
  loaded: string;
  target: string;
  eligible: boolean;
  stored: string[];
  differing_files: string[];
  fault: { kind: string; version: string; detail: string } | null;
  fetched_bytes: number;
  fetch_total_bytes: number;
}

export type RolloutPhase =
  "fetching" | "probing" | "canary" | "switching" | "succeeded" | "rolled_back" | "unspecified";

export interface RolloutPlan {
  share_percent: number;
  soak_s: number;
  manual: boolean;
}

export interface Rollout extends RolloutPlan {
  number: number;
  from: string;
  to: string;
  phase: RolloutPhase;
  reverts: boolean;
  canary: number;
  switched: number[];
  started_ms: number;
  phase_ms: number;
  candidate_succeeded: number;
  candidate_failed: number;
  strikes: number;
  probes: Probe[];
  rollback: { cause: string; node: number; detail: string } | null;
}

export interface Probe {
  prompt: string;
  stable: ProbeImage | null;
  candidate: ProbeImage | null;
}

export interface ProbeImage {
  digest: string;
  elapsed_ms: number;
  url: string;
}
