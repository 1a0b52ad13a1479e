/** What orders may have beside a prompt, as the peer says: by the model, and by whether an upgrade goes on. */

import { signal } from "@preact/signals";
import { may } from "../access";
import { getCluster, getLoras } from "../api";
import type { Member, Takes } from "../wire";

/** Neither, until a peer says so. */
export const takes = signal<Takes>({ image: false, guidance: false });
/** Who may have drawn a picture. */
export const members = signal<Member[]>([]);
/** A peer has said it. Before, nothing is known to be refused. */
export const takesKnown = signal(false);

export async function lookWhatIsTaken(): Promise<void> {
  try {
    if (!may("view")) {
      // This role cannot read the cluster's status, so every field is offered and the node decides.
      takes.value = { image: true, guidance: true, keep: true, loras: (await getLoras()).loras.map(({ name }) => name) };
      takesKnown.value = true;
      return;
    }
    const cluster = await getCluster();
    const said = cluster.takes;
    members.value = cluster.members;
    takes.value = { ...said, image: said?.image === true, guidance: said?.guidance === true };
    takesKnown.value = true;
  } catch {
    // What was said last holds; an order that is not taken is refused in words.
  }
}
