/** English texts for jobs, backups, keys and settings. */

const OUTCOMES: Record<string, string> = {
  queued: "Queued",
  running: "Running",
  succeeded: "Succeeded",
  failed: "Failed",
  cancelled: "Cancelled",
  interrupted: "Interrupted",
};

const INTERRUPTIONS: Record<string, string> = {
  declined: "The worker lacks the memory, a model or a node class for this job.",
  unhealthy_worker: "It failed, and the worker may be at fault.",
  storage: "A file could not be read or stored.",
  engine_lost: "The engine was killed, or its server restarted.",
  worker_silent: "The worker stopped responding.",
  worker_restarted: "The worker was restarted.",
  worker_removed: "The worker left the cluster.",
  returned: "The worker returned the job, because it was stopping or not ready.",
};

const EVENTS: Record<string, (subject: string) => string> = {
  leader_elected: (node) => `Node ${node} became the leader`,
  node_down: (node) => `Node ${node} was down`,
  worker_down: (node) => `Worker ${node} was down`,
  node_restarted: (node) => `Node ${node} restarted`,
  breaker_opened: (node) => `The circuit breaker of worker ${node} opened`,
  region_switched: (region) => `Region ${region} became active`,
};

const ROLES: Record<string, string> = {
  generate: "The jobs and images of its own tenant.",
  view: "The cluster's status and settings, but no prompts or images.",
  operate: "The cluster's status, all tenants' jobs, pausing the queue and draining nodes.",
  admin: "Everything, including settings, models and keys.",
};

const SETTING_GROUPS: Record<string, string> = {
  archive: "Kept results",
  comfy: "Pools",
  health: "Worker health",
  jobs: "Jobs",
  labels: "Image labels",
  limits: "Limits of API keys",
  members: "Members",
  models: "Models",
  pools: "Pools",
  queue: "Queue",
  regions: "Regions",
  retention: "Retention and expired jobs",
  scaling: "Scaling",
  stars: "Kept results",
  webhooks: "Webhooks",
};

export const clusterEn = {
  archivePending: "To be copied",
  archived: "Copied",
  tabGallery: "Gallery",
  tabJobs: "Jobs",
  nodesDown: (nodes: number[]) =>
    nodes.length === 1 ? `Node ${nodes[0]} is down` : `Nodes ${nodes.join(", ")} are down`,
  nodesDownFix: "Check the machine, its network and `atelierd`.",
  consequences: (count: number) => `Details and consequences (${count})`,
  settingsCommon: "Common",
  settingDurationHint: "with the unit d, h, min, s or ms",
  tabKeys: "Keys",
  tabSettings: "Settings",
  pageForbidden: (role: string, needed: string) =>
    `The role ${role} cannot open this page. Sign in with a ${needed}, operate or admin key.`,

  // The job table.
  showJobs: "Show these jobs",
  filterSearch: "Prompt or job id",
  filterAny: "any",
  filterImageJobs: "none (image jobs)",
  servedModel: "Served model",
  clearFilters: "Clear filters",
  autoRefresh: "Auto-refresh",
  refreshNow: "Refresh",
  noJobsFound: "No jobs found.",
  jobPages: "Pages of jobs",
  jobPageOf: (page: number, total: string) =>
    `Page ${page}, ${total} ${total === "1" ? "job" : "jobs"} in total`,
  jobPhase: "Phase",
  outcomeName: (outcome: string) => OUTCOMES[outcome] ?? "Unknown",
  jobEndpoint: "Endpoint",
  jobAttempts: "Attempts",
  jobSubmitted: "Submitted",

  // The cluster's events.
  eventsTitle: "Events",
  eventName: "Event",
  eventEnded: "Ended",
  eventText: (kind: string, subject: string) => EVENTS[kind]?.(subject) ?? `${kind}: ${subject}`,
  eventRepeats: (count: number, since: string) => `${count} times since ${since}`,

  // The job page.
  copyJobId: "Copy id",
  jobNotFound:
    "Job not found. It was deleted, has expired or belongs to another tenant. Check the id and your key.",
  jobTimeline: "Timeline",
  jobImages: "Images",
  jobParametersTitle: "Parameters",
  jobDeadline: "Deadline",
  jobRuntimeLimit: "Limit per attempt",
  jobRetryOf: "Retry of",
  attemptTitle: (number: number) => (number > 0 ? `Attempt ${number}` : "Earlier attempt"),
  attemptInterrupted: (cause: string) => INTERRUPTIONS[cause] ?? "The job returned to the queue.",
  attemptResumed: (image: number, step: number) =>
    `Continued from a checkpoint, after step ${step}${image > 0 ? ` of image ${image + 1}` : ""}.`,
  attemptsUnlisted: (count: number) => `Earlier attempts that are not listed: ${count}.`,
  interruptedHint: "An interrupted attempt does not count as a failure.",
  nextAttemptAt: (time: string) => `The next attempt starts at ${time} or later.`,
  jobCancel: "Cancel job",
  jobRetry: "Retry job",
  jobKeep: "Keep job",
  effectJobCancel: "The job stops and returns no results.",
  effectJobRetry:
    "Submits a new job with the same parameters and seed. If this job was already retried, opens that retry.",
  effectJobKeep:
    "Copies all of the job's images to object storage. Only an administrator can erase them there.",

  // Backups.
  backupsTitle: "Backups",
  objectStorage: "Object storage",
  backupDirectory: (node: number) => `Directory of node ${node}`,
  backupDirectoryHint: "To back up to the directories now, run",
  backupsNotConfigured: (node: number) => `Node ${node} has no backups configured.`,
  backupsSetup:
    "Add a bucket to every node's configuration, or a directory to that of two nodes, and restart them. For other providers and encryption, see docs/guides/object-storage.md and docs/guides/backups.md.",
  backupNewest: (age: string) => `The newest complete backup is ${age} old.`,
  backupsNone: "There is no complete backup.",
  backupsFaulty: (count: number) =>
    `Incomplete or damaged: ${count}. If no newer one is complete, start any stopped nodes and make a full backup.`,
  backupKind: "Type",
  backupFull: "full",
  backupIncremental: "incremental",
  backupEncrypted: "encrypted",
  backupContents: "Contents",
  backupHolds: (size: string, images: string) =>
    `${size} state, ${images} ${images === "1" ? "image" : "images"}`,
  backupComplete: "complete",
  backupIncomplete: "incomplete",
  backupDamaged: "damaged",
  backupLacks: (images: number, files: number) =>
    `Missing images: ${images}, model files: ${files}`,
  backupCopyPlace: "Copy location",
  backUpNow: "Back up now",
  backupMakeFull: "Full backup: upload every image again",
  effectBackup:
    "Backs up the cluster to object storage while jobs continue. The command below also backs up to directories.",
  backupPending:
    "The backup has started, and will be listed when it is done. A failure appears under “Needs attention”.",

  // Keys.
  keysTitle: "API keys",
  keysNone: "No keys yet.",
  anonymousRole: (role: string) =>
    `Callers without a key have the role ${role}. To require a key, run`,
  keyName: "Name",
  keyCreated: "Created",
  keyExpires: "Expires",
  keyExpired: "expired",
  keyNever: "never",
  keyOwn: "your key",
  keyCreate: "Create key",
  keyDays: "Expires after (days)",
  roleAllows: (role: string) => ROLES[role] ?? "Unknown role.",
  keyShownOnce: (name: string) => `Copy the key ${name} now. It cannot be shown again.`,
  keyRevoke: "Revoke",
  confirmRevoke: (name: string) => `Revoke the key ${name}?`,
  effectRevoke: "The key stops working, and its requests in progress end. This cannot be undone.",
  effectRevokeOwn:
    "You are signed in with this key. You will be signed out, and need another key to sign in.",

  // Settings.
  searchSettings: "Search settings",
  noSettingFound: "No setting matches.",
  settingTextHint: "Leave it empty for the default.",
  settingListHint: "One item per line. Leave it empty for the default.",
  settingGroup: (prefix: string) => SETTING_GROUPS[prefix] ?? "Other",
};
