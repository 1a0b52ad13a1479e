/** Signals that are remembered by the browser. */

import { effect, signal, type Signal } from "@preact/signals";
import { underPrefix } from "./api";

/** Adds the path prefix, because the clusters behind one host share its storage. */
export function storageName(key: string): string {
  return `atelier.${key}${underPrefix("")}`;
}

/**
 * `read` gets whatever is stored, by any version of this page, and has to make sense of it. What is `shared` follows
 * what other tabs write; what is not, two tabs may hold differently, and the last one is remembered. What is of a `tab`
 * outlives its reloads alone.
 */
export function stored<T>(key: string, shared: "shared" | "own" | "tab", read: (raw: unknown) => T): Signal<T> {
  const name = storageName(key);
  const load = (text: string | null): T => {
    try {
      return read(text === null ? undefined : JSON.parse(text));
    } catch {
      return read(undefined);
    }
  };
  const storage = shared === "tab" ? sessionStorage : localStorage;
  const value = signal(load(storage.getItem(name)));
  let last = JSON.stringify(value.value);
  effect(() => {
    const text = JSON.stringify(value.value);
    if (text === last) return;
    last = text;
    try {
      storage.setItem(name, text);
    } catch {
      // A full or forbidden storage costs the memory of it, not the page.
    }
  });
  if (shared !== "shared") return value;
  addEventListener("storage", (event) => {
    if (event.key !== name) return;
    last = event.newValue ?? "";
    value.value = load(event.newValue);
  });
  return value;
}
