/** The page that the URL's fragment names, such as `#/gallery`, `#/jobs?phase=failed` or `#/jobs/ID`. */

import { computed, signal } from "@preact/signals";

export const ROUTES = ["draw", "gallery", "jobs", "cluster", "settings"] as const;
export type Route = (typeof ROUTES)[number];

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
  history.replaceState(null, "", href);
  hash.value = location.hash;
}
