/** The response of `GET /api/v1/regions`. */

export interface Regions {
  /** Empty if no region is preferred. */
  primary: string;
  active: string;
  /** An operator switched to a standby, so there is no automatic failback. */
  held: boolean;
  last_switch: { from: string; cause: string; at_ms: number } | null;
  relapses: number;
  failback_s: number;
  regions: Region[];
  workers: WorkerHealth[];
  last_drill: Drill | null;
  standby_capacity_percent: number | null;
  features: number;
}

export interface Region {
  name: string;
  nodes: number[];
  voters: number;
  ready_slots: number;
  leases: number;
  healthy: boolean;
  models: string[];
}

export interface WorkerHealth {
  node: number;
  region: string;
  alive: boolean;
  in_rotation: boolean;
  unresponsive: boolean;
  breaker_open: boolean;
  responds_slowly: boolean;
  slow: boolean;
  cost_ns: number;
}

export interface Drill {
  /** `node 3`, `leader` or `region north`. */
  target: string;
  passed: boolean;
  rto_ms: number;
  at_ms: number;
}
