/** The command line that does the same as a button. Pure. */

import type { RolloutPlan, SettingValue } from "../wire";
import type { KeyLimit } from "./fleet";

/** A word of a POSIX shell. */
export function quoted(word: string): string {
  if (/^[\w.,:=@/+-]+$/.test(word)) return word;
  // Between double quotes these four have a meaning, and an exclamation mark has one to interactive shells.
  return /[$`"\\!]/.test(word) ? `'${word.replaceAll("'", "'\\''")}'` : `"${word}"`;
}

function line(...words: string[]): string {
  return ["atelier", ...words].join(" ");
}

function reason(why: string): string[] {
  return why.trim() === "" ? [] : ["--reason", quoted(why.trim())];
}

export function pauseQueue(paused: boolean, why: string): string {
  return line("queue", paused ? "pause" : "resume", ...reason(why));
}

export function drainMember(node: number, drains: boolean, why: string): string {
  return line("member", drains ? "drain" : "resume", String(node), ...reason(why));
}

/** 0: to whoever has come furthest. */
export function transferLeader(to: number): string {
  return line("cluster", "transfer-leader", ...(to > 0 ? ["--to", String(to)] : []));
}

export function setConfig(set: Record<string, SettingValue | string | null>, version: number, why: string): string {
  const pairs = Object.entries(set).map(([key, value]) => quoted(`${key}=${value ?? "default"}`));
  return line("config", "set", ...pairs, "--expect-version", String(version), ...reason(why));
}

/** The value of a list setting. It is JSON if an item would otherwise be misread. */
export function listValue(items: string[]): string {
  if (items.some((item) => /,|^\[|^default$/.test(item))) return JSON.stringify(items);
  return items.join(",") || "default";
}

export function undoConfig(version: number, why: string): string {
  return line("config", "undo", "--expect-version", String(version), ...reason(why));
}

export function startRollout(name: string, plan: RolloutPlan, why: string): string {
  const end = plan.manual ? ["--manual"] : ["--soak", `${plan.soak_s}s`];
  return line("model", "rollout", quoted(name), "--share", String(plan.share_percent), ...end, ...reason(why));
}

export function promoteRollout(why: string): string {
  return line("model", "promote", ...reason(why));
}

export function rollBack(why: string): string {
  return line("model", "rollback", ...reason(why));
}

export function changeJob(action: "cancel" | "retry" | "keep" | "keep --undo", id: string): string {
  return line("job", action, id);
}

export function redeliverWebhook(id: string): string {
  return line("webhook", "redeliver", id);
}

export function backUp(full: boolean): string {
  return line("cluster", "backup", ...(full ? ["--full"] : []));
}

/** The inputs for a new key. An empty `tenant` or `days` selects the default. */
export type KeyDraft = Record<"name" | "role" | "tenant" | "days", string>;

export function createKey({ name, role, tenant, days }: KeyDraft, why: string): string {
  const options = [...(tenant ? ["--tenant", quoted(tenant)] : []), ...(days ? ["--expires", `${Number(days)}d`] : [])];
  return line("key", "create", quoted(name || "NAME"), "--role", role, ...options, ...reason(why));
}

export function limitKey(name: string, limits: Record<KeyLimit, number>, why: string): string {
  const flag = ([kind, most]: [string, number]) => `--${kind.replaceAll("_", "-")} ${most}`;
  const flags = Object.entries(limits).map(flag);
  return line("key", "limit", quoted(name), ...flags, ...reason(why));
}

export function revokeKey(name: string): string {
  return line("key", "revoke", quoted(name));
}
