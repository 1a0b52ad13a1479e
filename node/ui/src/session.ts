/** Signing in and out. The key is kept in the tab's session storage, and nowhere else. */

import { effect } from "@preact/signals";
import { apiKey, caller } from "./access";
import { ApiError, whoAmI } from "./api";

const STORED_KEY = "atelier.key";
const RETRY_MS = 2_000;

/** Restores the tab's key and asks for its role, until the node responds. Called once. */
export async function startSession(): Promise<void> {
  apiKey.value = sessionStorage.getItem(STORED_KEY) ?? "";
  effect(() => {
    if (apiKey.value === "") sessionStorage.removeItem(STORED_KEY);
  });
  await identify();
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
export async function signIn(text: string): Promise<boolean> {
  const key = text.trim();
  if (!/^atk_\w+$/.test(key)) return false;
  try {
    await whoAmI(key);
  } catch (error) {
    if (error instanceof ApiError && error.status === 401) return false;
    throw error;
  }
  sessionStorage.setItem(STORED_KEY, key);
  location.reload();
  return true;
}

/** Also deletes the prompts and job ids that the browser has stored. */
export function signOut(): void {
  sessionStorage.clear();
  for (const name of ["form", "form-size", "open"]) localStorage.removeItem(`atelier.${name}`);
  location.reload();
}
