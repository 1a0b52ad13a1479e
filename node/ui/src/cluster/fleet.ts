/** Tells ephemeral workers from permanent members, and reads the limits of API keys. */

import type { Config, Member } from "../wire";

export const KEY_LIMITS = ["jobs_per_minute", "images_per_day"] as const;
export type KeyLimit = (typeof KEY_LIMITS)[number];

export function isEphemeral(member: Member): boolean {
  return member.labels["atelier/ephemeral"] === "true";
}

export function limitSetting(kind: KeyLimit, name: string): string {
  return `limits.${kind}.${name}`;
}

/** Returns a limit of the API key with this name; 0 for none. */
export function limitOf(config: Config, kind: KeyLimit, name: string): number {
  return Number(config.settings.find(({ key }) => key === limitSetting(kind, name))?.value ?? 0);
}
