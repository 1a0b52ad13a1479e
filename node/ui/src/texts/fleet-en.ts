/** English texts for ephemeral workers, scaling, usage and the limits of API keys. */

const WAITING: Record<string, string> = {
  no_worker: "waiting for a worker to start",
  paused: "waiting for the queue to be resumed",
};

export const fleetEn = {
  ephemeral: "ephemeral",
  vanished: "gone",
  waitingReason: (reason: string) => WAITING[reason] ?? "waiting",

  scalingTitle: "Scaling",
  slotsNeeded: "Slots needed",
  ephemeralSlotsNeeded: "Of those, ephemeral",
  ephemeralWorkers: "Ephemeral workers",
  backlog: "Backlog",
  scalingHint: (seconds: number) =>
    `The needed slots would finish the waiting and running jobs within ${seconds} s.`,
  jobsWithoutWorker: (jobs: string) => `No worker is ready. Waiting jobs: ${jobs}.`,

  usageTitle: "Usage",
  usagePeriod: "Period",
  usageDays: (days: number) => (days === 1 ? "Today" : `Last ${days} days`),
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
  limitedJobs: (limit: string) => `${limit} jobs/min`,
  limitedImages: (limit: string) => `${limit} images/day`,
  confirmLimits: (name: string) => `Limit the key ${name}`,
  effectLimits:
    "Requests beyond a limit are refused until its period ends. 0 means no limit. " +
    "A later key with this name has the same limits.",
};
