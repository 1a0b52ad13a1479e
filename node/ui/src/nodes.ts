/**
 * Chooses the node that the page talks to: the one that served it, and after its failure another.
 *
 * The page stays loaded, so it keeps its key and its jobs. It only uses origins that the cluster has listed.
 */

import { signal } from "@preact/signals";

const PROBE_MS_MAX = 3_000;
/** After a search, failed requests start no other for this long. */
const SEARCH_PAUSE_MS = 1_000;

/** The other nodes; null until a node lists them, which it does not behind a load balancer. */
export const otherNodes = signal<string[] | null>(null);
/** The origin that the page has moved to; empty while it uses its own. */
export const movedTo = signal("");

let search: Promise<void> | null = null;

/** Takes the list of the current node, which does not name itself. */
export function noteNodes(header: string | null): void {
  const listed = header?.split(" ").filter((origin) => /^https?:\/\/[^/]+$/.test(origin)) ?? null;
  if (listed?.join() !== otherNodes.peek()?.join()) otherNodes.value = listed;
}

/** Returns the URL of one of the cluster's paths at the current node. */
export function atNode(path: string): string {
  return path.startsWith("/") ? movedTo.peek() + path : path;
}

/** Moves to another node if the current one cannot serve. Returns whether the page has left `from`. */
export async function leaveIfFailed(from: string): Promise<boolean> {
  if (movedTo.peek() === from && otherNodes.peek()?.length) {
    search ??= findNode().finally(() => setTimeout(() => (search = null), SEARCH_PAUSE_MS));
    await search;
  }
  return movedTo.peek() !== from;
}

async function findNode(): Promise<void> {
  const current = movedTo.peek();
  if (await serves(current)) return;

  const candidates = (otherNodes.peek() ?? [])
    .map((origin) => (origin === location.origin ? "" : origin))
    .filter((origin) => origin !== current);
  const probes = candidates.map((origin) => ({ origin, isUp: serves(origin) }));
  for (const { origin, isUp } of probes) {
    if (!(await isUp)) continue;
    movedTo.value = origin;
    return;
  }
}

/** Sends no key. The browser shows the response only if that node knows this page's origin. */
async function serves(origin: string): Promise<boolean> {
  try {
    const signal = AbortSignal.timeout(PROBE_MS_MAX);
    return (await fetch(`${origin}/entrancez`, { signal, cache: "no-store", redirect: "error" }))
      .ok;
  } catch {
    return false;
  }
}
