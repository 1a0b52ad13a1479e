/** English texts for regions, worker health and drills. */

const causes: Record<string, string> = {
  unhealthy: "it failed its health checks",
  slow: "it was slow to accept requests",
  requested: "an operator asked for it",
  failback: "the primary had recovered",
};

export const regionsEn = {
  regionsTitle: "Regions",
  regionsNone: "No member has a region. Set one with",
  regionName: "Region",
  regionNodes: "Members",
  regionVoters: "Voters",
  regionReadySlots: "Ready slots",
  regionRunning: "Running jobs",
  regionPrimary: "primary",
  regionStandby: "standby",
  regionActive: "active",
  regionHealthy: "healthy",
  regionUnhealthy: "no worker is ready",
  regionNoEngine: "no engine",
  regionNoPrimary: "No region is primary",
  standbyCapacity: (percent: number) => `Standby capacity: ${percent} % of the primary`,
  standbySmall: (least: number) => `The standby has under ${least} % of the primary's capacity.`,
  standbyOtherModel: (region: string) => `${region} has another model version than the primary.`,
  standbyHeld: (active: string) =>
    `Standby ${active} is serving, until you run atelier region failback.`,
  standbyServes: (active: string, primary: string, time: string) =>
    `Standby ${active} is serving. The cluster fails back once ${primary} has been healthy for ${time}.`,
  lastSwitch: (when: string, from: string, cause: string) =>
    `Last switch: ${when}, from ${from}, because ${causes[cause] ?? cause}.`,
  workerUnresponsive: (node: number) =>
    `Node ${node} is out of rotation: it failed the health checks.`,
  workerBreakerOpen: (node: number) =>
    `Node ${node} is out of rotation: its circuit breaker is open.`,
  workerRespondsSlowly: (node: number) =>
    `Node ${node} is out of rotation: it is slow to accept requests.`,
  workerSlow: (node: number) =>
    `Node ${node} is several times slower than its class, and gets jobs only when the others are busy.`,
  lastDrill: (when: string, target: string, passed: boolean, rto: string) =>
    `Last drill: ${when}, ${target}, ${passed ? "passed" : "failed"}, RTO ${rto}.`,
  drillNever: "No drill has been run.",
  drillDue: (days: number) => `A drill is due every ${days} days.`,
};
