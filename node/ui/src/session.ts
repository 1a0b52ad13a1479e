/** Signing in and out. The tabs of one cluster share the key, and sign out together. */

import { effect } from "@preact/signals";
import { apiKey, caller } from "./access";
import { ApiError, whoAmI } from "./api";
import { clearKept } from "./draw/kept";
import { otherNodes } from "./nodes";
import { currentEpoch, dropKey, endEpoch, loadKey, scoped, storeKey } from "./session-store";

const RETRY_MS = 2_000;
/** Between two checks of the node. A machine that has lost power closes no connection. */
const WATCH_MS = 5_000;
/** How long a new tab waits for a key before it starts without one. A later offer reloads it. */
const OFFER_WAIT_MS = 200;

/** Offers a key to the other tabs, or with an empty key asks for one. */
interface TabMessage {
  key: string;
  epoch: string;
}

/** Finds a key in storage or in another tab, and asks for its role until the node responds. Called once. */
export async function startSession(): Promise<void> {
  const epoch = currentEpoch();
  // pageshow: a page in the back/forward cache misses storage events.
  for (const event of ["storage", "pageshow"])
    addEventListener(event, () => currentEpoch() !== epoch && location.reload());

  const tabs = new BroadcastChannel(scoped("tabs"));
  const key = loadKey() || (await requestKey(tabs, epoch));
  if (key) storeKey(key);
  apiKey.value = key;
  effect(() => {
    if (apiKey.value === "") dropKey(key);
  });
  shareKey(tabs, epoch);
  await identify();
  setTimeout(() => void watchNode(), WATCH_MS);
}

/** Keeps the list of nodes current, and notices a failure while nothing else is requested. */
async function watchNode(): Promise<void> {
  if (otherNodes.peek() !== null && !document.hidden) await whoAmI().catch(() => null);
  setTimeout(() => void watchNode(), WATCH_MS);
}

function requestKey(tabs: BroadcastChannel, epoch: string): Promise<string> {
  return new Promise((resolve) => {
    tabs.onmessage = ({ data }: MessageEvent<TabMessage>) => {
      if (data.key && data.epoch === epoch) resolve(data.key);
    };
    tabs.postMessage({ key: "", epoch });
    setTimeout(() => resolve(""), OFFER_WAIT_MS);
  });
}

/** Offers this tab's key once the node has accepted it, and on request. Without one, takes an offer. */
function shareKey(tabs: BroadcastChannel, epoch: string): void {
  const offer = () => {
    if (caller.value?.key && apiKey.value) tabs.postMessage({ key: apiKey.value, epoch });
  };
  effect(offer);
  tabs.onmessage = ({ data }: MessageEvent<TabMessage>) => {
    if (data.epoch !== epoch) return;
    if (!data.key) return offer();
    if (apiKey.value) return;
    storeKey(data.key);
    location.reload();
  };
}

async function identify(): Promise<void> {
  try {
    caller.value = await whoAmI();
  } catch (error) {
    // A version without API keys is open.
    if (error instanceof ApiError && error.refusal === "missing")
      caller.value = { role: "admin", anonymous: "admin" };
    if (caller.peek() === null) setTimeout(() => void identify(), RETRY_MS);
  }
}

/** Returns false if the key is not valid. Reloading drops everything that an earlier key has loaded. */
export async function signIn(text: string, remember = false): Promise<boolean> {
  const key = text.trim();
  if (!/^atk_\w+$/.test(key)) return false;
  let name: string;
  try {
    name = (await whoAmI(key)).key?.name ?? "";
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) return false;
    throw error;
  }
  // The holder of a revoked or expired key could not sign out.
  if ((localStorage.getItem(scoped("name")) ?? name) !== name) {
    await clearKept();
    endEpoch();
  }
  localStorage.setItem(scoped("name"), name);
  storeKey(key, remember);
  location.reload();
  return true;
}

export function signOut(): void {
  endEpoch();
  location.reload();
}
