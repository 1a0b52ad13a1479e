/** Finds the changes in the cluster that keep a job's image from being reproduced. Pure. */

import type { Texts } from "../texts/en";
import type { Job, Schemas, Takes } from "../wire";
import { versionName } from "./parameter-rows";

type Lora = Pick<Schemas["LoraEntry"], "name" | "digest">;

/** Returns one sentence for each change. */
export function changesSince(job: Job, takes: Takes, loras: Lora[], t: Texts): string[] {
  const changes: string[] = [];
  if (job.model && takes.model && job.model !== takes.model) {
    const name = (label: string) => versionName(label, takes, t);
    changes.push(t.reuseOtherModel(name(job.model), name(takes.model)));
  }
  for (const { name } of job.loras ?? []) {
    const [used, current] = [job.lora_digests?.[name], loras.find((lora) => lora.name === name)];
    if (!current) changes.push(t.reuseRemoved(`LoRA ${name}`));
    else if (!used || !current.digest) changes.push(t.reuseLoraUnverified(name));
    else if (used !== current.digest) changes.push(t.reuseLoraReplaced(name));
  }
  for (const [name, used] of Object.entries(job.controlnet_digests ?? {})) {
    if (!takes.controlnets.includes(name)) changes.push(t.reuseRemoved(`ControlNet ${name}`));
    else if (used !== takes.controlnet_digests[name]) changes.push(t.controlNetReplaced(name));
  }
  return changes;
}
