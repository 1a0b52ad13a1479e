/** Derives what the page shows about model versions and rollouts. Pure. */

import { age } from "../format";
import type { Texts } from "../texts/en";
import type {
  Member,
  Models,
  ModelVersion,
  NodeModel,
  Rollout,
  RolloutPhase,
  Schemas,
} from "../wire";

const LABEL_DIGITS = 12;

/** Returns a version's name, given its id or label. An unnamed one is shown by its digits. */
export function versionName(models: Models, key: string): string {
  const version = models.versions.find(({ id, model }) => id === key || model === key);
  return version?.name || key.slice(key.lastIndexOf("@") + 1).slice(0, LABEL_DIGITS);
}

export function rolloutInProgress({ rollout }: Models): Rollout | null {
  return rollout && rollout.phase !== "succeeded" && rollout.phase !== "rolled_back"
    ? rollout
    : null;
}

/** Whether the rollout can be aborted, or has succeeded and its stable version still exists. */
export function canRollBack(models: Models): boolean {
  const { rollout, versions, active, mixed } = models;
  if (rollout?.phase !== "succeeded") return rolloutInProgress(models) !== null;
  return !mixed && active === rollout.to && versions.some(({ id }) => id === rollout.from);
}

export function phasesOf(rollout: Rollout): RolloutPhase[] {
  return rollout.reverts
    ? ["fetching", "switching"]
    : ["fetching", "probing", "canary", "switching"];
}

/** Whether a member has another version than the registry assigns to it. */
export function hasWrongVersion(member: Member, models: Models | null): boolean {
  if (member.model === "" || !models?.active) return false;
  const target = models.nodes.find(({ node }) => node === member.node)?.target;
  return !!target && member.model !== target && rolloutInProgress(models) === null;
}

/** Describes whether a node's version lets it get jobs. */
export function nodeState(
  models: Models,
  node: NodeModel,
  t: Texts,
): { level: "ok" | "warn" | "fail"; text: string } {
  if (!node.alive) return { level: "fail", text: t.dead };
  if (node.loaded === "") return { level: "warn", text: t.engineNotReady };
  if (node.eligible) return { level: "ok", text: t.getsJobs };
  if (node.loaded === node.target) return { level: "warn", text: t.rolloutPhase("probing") };
  if (!models.pinned) return { level: "fail", text: t.getsNoJobs };
  return { level: "warn", text: t.switchesTo(versionName(models, node.target)) };
}

/** Returns at most `limit` nodes by id. Of more, it keeps the canary and those with a problem. */
export function firstNodes(models: Models, limit: number): NodeModel[] {
  const canary = rolloutInProgress(models)?.canary;
  const rank = ({ node, fault, alive, eligible }: NodeModel) =>
    [node === canary, !!fault, alive && !eligible, true].indexOf(true);
  const kept = models.nodes.toSorted((one, other) => rank(one) - rank(other)).slice(0, limit);
  return kept.sort((one, other) => one.node - other.node);
}

export interface Progress {
  text: string;
  /** From 0 to 1; null if the phase has no known end. */
  fraction: number | null;
}

/** Returns the progress of the current phase; null if no rollout is in progress. */
export function progressOf(models: Models, nowMs: number, t: Texts): Progress | null {
  const rollout = rolloutInProgress(models);
  if (!rollout) return null;
  const nodes = models.nodes.filter(({ alive }) => alive);
  const share = (done: number, total: number) => (total > 0 ? Math.min(done / total, 1) : 0);
  switch (rollout.phase) {
    case "fetching": {
      const lacking = nodes.filter(({ stored }) => !stored.includes(rollout.to));
      const done = nodes.length - lacking.length;
      const partial = lacking.reduce(
        (sum, node) => sum + share(node.fetched_bytes, node.fetch_total_bytes),
        0,
      );
      return {
        text: t.fetchedBy(done, nodes.length),
        fraction: share(done + partial, nodes.length),
      };
    }
    case "probing":
      return { text: t.probingOn(rollout.canary), fraction: null };
    case "canary": {
      const text = t.canaryGets(rollout.canary, rollout.share_percent);
      if (rollout.manual) return { text: `${text} ${t.awaitsPromotion}`, fraction: null };
      const [elapsed, soak] = [Math.max(0, nowMs - rollout.phase_ms), rollout.soak_s * 1_000];
      return { text: `${text} ${t.soakLeft(age(soak - elapsed))}`, fraction: share(elapsed, soak) };
    }
    case "switching": {
      const candidate = models.versions.find(({ id }) => id === rollout.to)?.model;
      const done = nodes.filter(({ loaded }) => loaded === candidate).length;
      return { text: t.switchedOn(done, nodes.length), fraction: share(done, nodes.length) };
    }
    default:
      return null;
  }
}

/** Names the members that store a version. Without an inventory, counts the nodes with an engine. */
export function storedOn(
  { nodes }: Models,
  { id, name, model }: ModelVersion,
  inventory: Schemas["Inventory"] | null,
  t: Texts,
): string {
  const item = inventory?.items.find((it) => it.kind === "model" && it.name === (name || model));
  if (item) return item.holders.length > 0 ? t.nodeIds(item.holders.join(t.comma)) : t.noHolder;
  const engines = nodes.filter(({ stored, loaded }) => stored.includes(id) || loaded === model);
  return t.nodesOf(engines.length, nodes.length);
}
