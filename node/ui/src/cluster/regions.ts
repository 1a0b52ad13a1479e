/** Derives what the Regions panel warns about. */

import { age } from "../format";
import type { Texts } from "../texts/en";
import type { Member, Regions, WorkerHealth } from "../wire";
import { hasVanished, isEphemeral } from "./fleet";

const STANDBY_PERCENT_MIN = 50;
export const DRILL_DAYS_MAX = 90;
const DAY_MS = 86_400_000;

/** Returns the warnings about the standby, then those about workers. */
export function regionWarnings(
  current: Regions,
  isRollingOut: boolean,
  texts: Texts,
  members: Member[] = [],
): string[] {
  const { primary, active, standby_capacity_percent: percent } = current;
  const warnings: string[] = [];
  if (active !== primary) {
    const time = age(current.failback_s * 1_000);
    warnings.push(
      current.held ? texts.standbyHeld(active) : texts.standbyServes(active, primary, time),
    );
  }
  // Ephemeral workers are started on demand, so ready slots say nothing about the standby.
  if (percent !== null && percent < STANDBY_PERCENT_MIN && !members.some(isEphemeral)) {
    warnings.push(texts.standbySmall(STANDBY_PERCENT_MIN));
  }
  const expected = current.regions.find(({ name }) => name === primary)?.models ?? [];
  for (const { name, models } of expected.length > 0 && !isRollingOut ? current.regions : []) {
    if (models.some((model) => !expected.includes(model))) {
      warnings.push(texts.standbyOtherModel(name));
    }
  }
  const workers = current.workers.filter(({ node }) => !hasVanished(node, members));
  return [...warnings, ...workers.flatMap((worker) => workerWarning(worker, texts) ?? [])];
}

function workerWarning(worker: WorkerHealth, texts: Texts): string | undefined {
  if (worker.unresponsive) return texts.workerUnresponsive(worker.node);
  if (worker.breaker_open) return texts.workerBreakerOpen(worker.node);
  if (worker.responds_slowly) return texts.workerRespondsSlowly(worker.node);
  return worker.slow ? texts.workerSlow(worker.node) : undefined;
}

/** Whether a cluster with a primary region has had no drill for too long, or never. */
export function isDrillDue({ primary, last_drill: drill }: Regions, nowMs: number): boolean {
  return primary !== "" && (!drill || nowMs - drill.at_ms >= DRILL_DAYS_MAX * DAY_MS);
}
