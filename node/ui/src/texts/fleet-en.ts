/** English texts for ephemeral workers, scaling, usage and the limits of API keys. */

import type { WorkerState } from "../cluster/workers";

const WAITING: Record<string, string> = {
  no_worker: "waiting for a worker to start",
  paused: "waiting for the queue to be resumed",
  storage: "waiting for storage that is full or unavailable",
  unhealthy_worker: "waiting for a healthy worker",
};

const WORKER_STATES: Record<WorkerState, string> = {
  unfit: "engine unfit",
  suspect: "images may be wrong",
  cpu: "GPU unused",
  hot: "GPU hot",
  restarting: "engine restarts",
  detached: "detached",
  loading: "loading",
  none: "no engine",
  draining: "draining",
  ready: "ready",
  gone: "gone",
  unknown: "unknown",
};

export const fleetEn = {
  workerState: (state: WorkerState) => WORKER_STATES[state] ?? WORKER_STATES.unknown,
  workerHost: "Host",
  workerKey: "Key",
  workerClusterToken: "(cluster token)",
  workerAttachedTo: "Attached to",
  workerGpu: "GPU and temperature",
  workerFault: "Fault",
  workerRestarts: (restarts: number) => `Engine restarts: ${restarts}`,
  workerSearch: "Search workers",
  moreRows: (rows: string) => `${rows} more are not shown. To list all:`,
  moreNodes: (nodes: number) => `and ${nodes} more`,
  workerKeyCreateWith: "A worker's key is part of its token. To create one:",
  effectRevokeWorker:
    "Its workers are removed at once, and their jobs return to the queue. This cannot be undone.",
  waitingReason: (reason: string) => WAITING[reason] ?? "waiting",

  scalingTitle: "Scaling",
  slotsNeeded: "Slots needed",
  ephemeralSlotsNeeded: "Of those, ephemeral",
  ephemeralWorkers: "Ephemeral workers",
  unusableWorkers: "Of those, unusable",
  scalingStale:
    "This node is cut off or behind, so these numbers may be outdated. Do not scale on them.",
  backlog: "Backlog",
  scalingHint: (seconds: number) =>
    `The needed slots would finish the waiting and running jobs within ${seconds} s.`,
  jobsWithoutWorker: (jobs: string) => `No worker is ready. Waiting jobs: ${jobs}.`,

  usageTitle: "Usage",
  usagePeriod: "Period",
  usageDays: (days: number) => (days === 1 ? "Today" : `Last ${days} days`),
  usageDownload: "Download CSV",
  usageNone: "No job succeeded in this period.",
  usageRange: (since: string, until: string) => `Usage from ${since} to ${until} (UTC).`,
  usageMore: (tenants: number) => `${tenants} more are not shown; atelier usage lists all tenants.`,
  otherTenants: "(others)",
  megapixelSteps: "Megapixel-steps",
  engineSeconds: "Engine seconds",
  usageTokens: "Tokens",

  keyLimits: "Limits",
  jobs_per_minute: "Jobs per minute",
  images_per_day: "Images per day (UTC)",
  limitedJobs: (limit: string) => `${limit} ${limit === "1" ? "job" : "jobs"}/min`,
  limitedImages: (limit: string) => `${limit} ${limit === "1" ? "image" : "images"}/day`,
  confirmLimits: (name: string) => `Limit the key ${name}`,
  effectLimits:
    "Requests beyond a limit are refused until its period ends. 0 means no limit. " +
    "A later key with this name has the same limits.",
};
