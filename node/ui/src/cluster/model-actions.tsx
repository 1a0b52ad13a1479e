/** Asks for confirmation to start, promote or roll back a rollout. */

import { type Signal, signal } from "@preact/signals";
import * as api from "../api";
import { t } from "../texts";
import type { Models, ModelVersion, Rollout, RolloutPlan } from "../wire";
import { asked, plain } from "./acts";
import * as cli from "./cli";
import { versionName } from "./models";
import { models } from "./state";

export function askRollout(current: Models, version: ModelVersion): void {
  const name = version.name || version.id;
  const plan = signal<RolloutPlan>({ share_percent: 10, soak_s: 300, manual: false });
  const isAlone = current.nodes.filter(({ alive }) => alive).length === 1;
  asked.value = {
    ...plain,
    title: t.value.confirmRollout(name),
    effects: [t.value.effectRollout(name), t.value.effectAutomaticRollback],
    warnings: isAlone ? [t.value.effectSingleNode] : [],
    fields: <PlanFields plan={plan} />,
    cli: (why) => cli.startRollout(name, plan.value, why),
    run: async (why) => models.set(await api.startRollout(name, plan.value, why)),
  };
}

export function askPromote(current: Models, rollout: Rollout): void {
  const name = versionName(current, rollout.to);
  asked.value = {
    ...plain,
    title: t.value.confirmPromote(name),
    effects: [t.value.effectPromote(name)],
    cli: cli.promoteRollout,
    run: async (why) => models.set(await api.promoteRollout(rollout.number, why)),
  };
}

export function askRollBack(current: Models, rollout: Rollout): void {
  const name = versionName(current, rollout.from);
  const effect = rollout.phase === "succeeded" ? t.value.effectRevert : t.value.effectAbort;
  asked.value = {
    ...plain,
    title: t.value.confirmRollBack(name),
    effects: [effect(name)],
    cli: cli.rollBack,
    run: async (why) => models.set(await api.rollBack(rollout.number, why)),
  };
}

function PlanFields({ plan }: { plan: Signal<RolloutPlan> }) {
  const change = (changes: Partial<RolloutPlan>) => {
    plan.value = { ...plan.value, ...changes };
  };
  const numberField = (name: "share_percent" | "soak_s", label: string, max?: number) => (
    <div class="field">
      <label for={name}>{label}</label>
      <input
        id={name}
        type="number"
        required
        min={0}
        max={max}
        disabled={name === "soak_s" && plan.value.manual}
        defaultValue={plan.peek()[name]}
        onInput={(event) => change({ [name]: Number(event.currentTarget.value) })}
      />
    </div>
  );
  return (
    <>
      <div class="fields">
        {numberField("share_percent", t.value.canaryShare, 100)}
        {numberField("soak_s", t.value.soakTime)}
      </div>
      <label class="check">
        <input
          type="checkbox"
          checked={plan.value.manual}
          onChange={(event) => change({ manual: event.currentTarget.checked })}
        />
        {t.value.promoteManually}
      </label>
    </>
  );
}
