/** The scaling signal: how many slots the image queue needs. */

import { count, span } from "../format";
import { locale, t } from "../texts";
import type { Schemas } from "../wire";
import { Panel } from "./panel";
import { scaling } from "./state";

export function ScalingPanel() {
  return (
    <Panel id="scaling" title={t.value.scalingTitle} source={scaling} folds>
      {(current) => <Content current={current} />}
    </Panel>
  );
}

function Content({ current }: { current: Schemas["Scaling"] }) {
  const texts = t.value;
  const number = (value: number) => count(value, locale.value);
  const backlog = current.backlog_s ?? null;
  const facts = [
    [texts.slotsNeeded, number(current.slots_needed)],
    [texts.ephemeralSlotsNeeded, number(current.ephemeral_slots_needed)],
    [texts.regionReadySlots, number(current.slots)],
    [texts.ephemeralWorkers, number(current.ephemeral_workers)],
    [texts.unusableWorkers, number(current.unusable_workers ?? 0)],
    [texts.backlog, backlog === null ? texts.none : span(backlog * 1_000)],
  ];
  return (
    <>
      {current.stale && <p class="callout warn">{texts.scalingStale}</p>}
      <dl class="summary">
        {facts.map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
      <p class="hint">{texts.scalingHint(current.drain_s)}</p>
      {!current.stale && current.slots === 0 && current.jobs_waiting > 0 && (
        <p class="callout warn">{texts.jobsWithoutWorker(number(current.jobs_waiting))}</p>
      )}
    </>
  );
}
