/** Keeps the gallery's view, search and open image in its URL: `#/gallery?q=cat&image=JOB/0`. */

import { effect, untracked } from "@preact/signals";
import { getJob } from "../api";
import { opened } from "../draw/picture";
import { pushRoute, replaceRoute, route, routeQuery } from "../route";
import type { View } from "./library";
import { library, setFilter } from "./state";
import { tileKey, tilesOf } from "./tiles";

/** The state of a history entry whose predecessor is the gallery without the image. */
const OVER_GALLERY = "over-gallery";
/** An image was closed, and the browser has not yet returned to the previous entry. */
let isGoingBack = false;

export function galleryHref(
  { view, search }: { view: View; search: string } = library.value,
  image: string | null = null,
): string {
  const query = new URLSearchParams();
  if (view !== "all") query.set("view", view);
  if (search) query.set("q", search);
  if (image) query.set("image", image);
  return query.size > 0 ? `#/gallery?${query}` : "#/gallery";
}

/** Typing on in a search adds nothing to the history. */
export function showFilter(view: View, search: string): void {
  const before = library.value;
  if (view === before.view && search === before.search) return;
  const isRefinement = view === before.view && search !== "" && before.search !== "";
  (isRefinement ? replaceRoute : pushRoute)(galleryHref({ view, search }, openKey()));
}

/** Makes the page and the URL follow each other, until the result is called. */
export function followAddress(): () => void {
  const stopReading = effect(() => {
    const query = routeQuery.value;
    if (route.value === "gallery") untracked(() => read(query));
  });
  let recorded = openKey();
  const stopRecording = effect(() => {
    if (openKey() === recorded) return;
    recorded = openKey();
    // An action may close the image and then leave the page.
    queueMicrotask(recordImage);
  });
  return () => {
    isGoingBack = false;
    stopReading();
    stopRecording();
  };
}

function openKey(): string | null {
  return opened.value && tileKey(opened.value);
}

function read(query: URLSearchParams): void {
  setFilter(query.get("view") === "kept" ? "kept" : "all", query.get("q")?.trim() ?? "");
  const image = query.get("image");
  if (isGoingBack) {
    isGoingBack = false;
    // Another image may have been opened meanwhile.
    queueMicrotask(recordImage);
  } else if (!image) opened.value = null;
  else if (image !== openKey()) void open(image);
}

async function open(image: string): Promise<void> {
  const [id = "", index] = image.split("/");
  const listed = library.value.tiles.value.find((tile) => tile.job.id === id);
  const job = listed?.job ?? (await getJob(id).catch(() => null));
  if (routeQuery.value.get("image") !== image) return;
  opened.value = (job && tilesOf(job)[Number(index)]) ?? null;
  if (!opened.value) replaceRoute(galleryHref());
}

function recordImage(): void {
  const [image, inAddress] = [openKey(), routeQuery.value.get("image")];
  if (image === inAddress || isGoingBack || !location.hash.startsWith("#/gallery")) return;
  if (!inAddress) pushRoute(galleryHref(library.value, image), OVER_GALLERY);
  else if (image || history.state !== OVER_GALLERY) replaceRoute(galleryHref(library.value, image));
  else {
    isGoingBack = true;
    history.back();
  }
}
