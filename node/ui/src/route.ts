/** The page that the URL's fragment names, such as `#/gallery`, `#/jobs?phase=failed` or `#/jobs/ID`. */

import { computed, signal } from "@preact/signals";

export const ROUTES = ["draw", "gallery", "jobs", "cluster", "backups", "keys", "settings"] as const;
export type Route = (typeof ROUTES)[number];

// Each page starts at its top, and the gallery keeps its place while an image is open.
history.scrollRestoration = "manual";

const hash = signal(location.hash);
addEventListener("hashchange", () => {
  hash.value = location.hash;
});

const segments = computed(() => hash.value.replace(/^#\/?|\?.*/g, "").split("/"));

export const route = computed<Route>(() => ROUTES.find((name) => name === segments.value[0]) ?? "draw");
/** The segment after the page's name; empty if there is none. */
export const routeId = computed(() => segments.value[1] ?? "");
export const routeQuery = computed(() => new URLSearchParams(hash.value.replace(/^[^?]*/, "")));

/** Changes the URL without adding to the browser's history. */
export function replaceRoute(href: string): void {
  history.replaceState(history.state, "", href);
  hash.value = location.hash;
}

/** Changes the URL, so that Back returns to the present one. */
export function pushRoute(href: string, state: unknown = null): void {
  history.pushState(state, "", href);
  hash.value = location.hash;
}
