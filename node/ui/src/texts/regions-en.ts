/** English texts for regions, worker health and drills. */

const causes: Record<string, string> = {
  unhealthy: "it failed its health checks",
  slow: "it was slow to accept requests",
  requested: "an operator asked for it",
  failback: "the primary had recovered",
};

export const regionsEn = {
  regionsTitle: "Regions",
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
  lastSwitch: (when: string, from: string, cause: string) =>
    `Last switch: ${when}, from ${from}, because ${causes[cause] ?? cause}.`,
  lastDrill: (when: string, target: string, passed: boolean, rto: string) =>
    `Last drill: ${when}, ${target}, ${passed ? "passed" : "failed"}, RTO ${rto}.`,
  drillNever: "No drill has been run.",
};
