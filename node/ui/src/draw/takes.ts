/** What a job may request, which depends on the model and on whether an upgrade is in progress. */

import { signal } from "@preact/signals";
import { may } from "../access";
import { getCapabilities, getCluster } from "../api";
import { t } from "../texts";
import type { Member, Takes } from "../wire";

/** Also supplies the fields that older nodes lack. An empty `noise` marks such a node. */
const NOTHING: Takes = {
  image: false, guidance: false, keep: false, width: null, height: null, steps: null, loras: [],
  samplers: ["euler"], schedulers: ["linear"], controlnets: [], controlnet_digests: {},
  upscale: false, noise: "",
};

/** Nothing is offered until the node has responded. */
export const takes = signal(NOTHING);
/** Who may have drawn a picture. */
export const members = signal<Member[]>([]);
/** A peer has said it. Before, nothing is known to be refused. */
export const takesKnown = signal(false);

export async function lookWhatIsTaken(): Promise<void> {
  try {
    takes.value = { ...NOTHING, ...(await getCapabilities()) };
    takesKnown.value = true;
    if (may("view")) members.value = (await getCluster()).members;
  } catch {
    // What was said last holds; an order that is not taken is refused in words.
  }
}

/** Returns a note for each ControlNet, given as name and digest, whose name now has another file. */
export function replacedControlNets(used: string[][]): string[] {
  const current = new Map(Object.entries(takes.value.controlnet_digests));
  const replaced = used.filter(([name = "", digest]) => (current.get(name) ?? digest) !== digest);
  return replaced.map(([name = ""]) => t.value.controlNetReplaced(name));
}
