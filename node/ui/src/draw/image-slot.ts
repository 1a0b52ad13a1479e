/** An image of the form. It loads asynchronously, and the browser remembers it across reloads. */

import { effect, signal } from "@preact/signals";
import { ApiError, artifactUrl, getPicture } from "../api";
import { bytes } from "../format";
import { t } from "../texts";
import { keep, kept } from "./kept";
import { PICTURE_BYTES_MAX, prepare } from "./picture-file";
import type { Source } from "./source";

export class ImageSlot {
  readonly image = signal<Source | null>(null);
  /** Why the last image could not be loaded. */
  readonly problem = signal("");
  /** Counts loads, so that a slow file does not replace a later one. */
  private loads = 0;
  private pending: Promise<unknown> = Promise.resolve();

  constructor(private readonly key: string) {}

  /** Replaces the image with the result of `work`. Returns whether it did. */
  load(work: () => Promise<Source | null>, explain: (error: unknown) => string): Promise<boolean> {
    this.loads += 1;
    const own = this.loads;
    this.problem.value = "";
    const done = work().then(
      (image) => {
        if (own === this.loads) this.image.value = image;
        return own === this.loads;
      },
      (error: unknown) => {
        if (own === this.loads) this.problem.value = explain(error);
        return false;
      },
    );
    this.waitFor(done);
    return done;
  }

  /** Loads a file, converting it to a format and size that the server accepts. */
  loadFile(file: Blob | Promise<Blob>, name: string): Promise<boolean> {
    const work = async () => {
      const prepared = await prepare(await file);
      if (prepared.blob.size > PICTURE_BYTES_MAX) throw new RangeError(bytes(prepared.blob.size));
      return { ...prepared, name, mask: null };
    };
    return this.load(work, (error) => {
      if (error instanceof ApiError) return t.value.sourceGone;
      if (!(error instanceof RangeError)) return t.value.sourceUnreadable(name);
      return t.value.sourceTooLarge(name, error.message, bytes(PICTURE_BYTES_MAX));
    });
  }

  set(image: Source | null): void {
    void this.load(() => Promise.resolve(image), String);
  }

  /** Makes `settled` wait for this work too. */
  waitFor(work: Promise<unknown>): void {
    this.pending = Promise.all([this.pending, work]);
  }

  /** Resolves when all pending work is reflected in `image`. */
  async settled(): Promise<void> {
    let seen: Promise<unknown> | null = null;
    while (seen !== this.pending) {
      seen = this.pending;
      await seen;
    }
  }

  /** Restores the image of the last visit, and stores every later one. Called once. */
  start(): void {
    const before = this.loads;
    const restored = kept(this.key).then((raw) => {
      if (this.loads === before && isSource(raw)) this.image.value = raw;
    });
    this.waitFor(restored);
    void restored.then(() => {
      let last = this.image.value;
      effect(() => {
        if (this.image.value === last) return;
        last = this.image.value;
        void keep(this.key, last);
      });
    });
  }
}

/** Downloads a job's image unchanged, so that uploading it again gives the same digest. */
export async function artifactImage(digest: string, name: string): Promise<Source> {
  const blob = await getPicture(artifactUrl(digest));
  const bitmap = await createImageBitmap(blob);
  const { width, height } = bitmap;
  bitmap.close();
  return { blob, name, width, height, mask: null };
}

function isSource(raw: unknown): raw is Source {
  if (typeof raw !== "object" || raw === null) return false;
  const { blob, name, width, height } = raw as Partial<Record<keyof Source, unknown>>;
  const hasSides = typeof width === "number" && typeof height === "number";
  return blob instanceof Blob && typeof name === "string" && hasSides;
}
