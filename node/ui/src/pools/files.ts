/** What the UI can do with a job's files, which for a workflow may be of any media type. Pure. */

import type { Job, Picture } from "../wire";

/** The types of which a node makes thumbnails, and which it takes as input images. */
const CONVERTIBLE = ["image/png", "image/jpeg", "image/webp"];
/** The types whose extension is not their subtype. */
const EXTENSIONS: Record<string, string> = {
  "application/octet-stream": "bin",
  "audio/mpeg": "mp3",
  "audio/x-flac": "flac",
  "audio/x-wav": "wav",
  "image/jpeg": "jpg",
  "video/quicktime": "mov",
  "video/x-matroska": "mkv",
};

type Typed = Pick<Picture, "media_type">;

export function isConvertible({ media_type }: Typed): boolean {
  return CONVERTIBLE.includes(media_type);
}

/** Returns the element that shows a file; null if it can only be downloaded. */
export function elementOf({ media_type }: Typed): "img" | "video" | "audio" | null {
  const [type] = media_type.split("/");
  if (type === "video" || type === "audio") return type;
  return type === "image" && media_type !== "image/tiff" ? "img" : null;
}

export function extensionOf({ media_type }: Typed): string {
  return EXTENSIONS[media_type] ?? /^\w+\/([a-z0-9]+)$/.exec(media_type)?.[1] ?? "bin";
}

/** Returns a job's prompt. A workflow without one is known by its pool. */
export function captionOf(job: Job): string {
  return job.workflow ? job.workflow.summary || (job.pool ?? "") : job.prompt;
}

/** Returns the outputs of a workflow's manifest that are no files, as text for each node. */
export function textOutputs(outputs: Record<string, unknown>): [node: string, text: string][] {
  return Object.entries(outputs).flatMap(([node, output]): [string, string][] => {
    const values = Object.values(typeof output === "object" ? (output ?? {}) : {}).flat();
    const texts = values.filter((value) => ["string", "number"].includes(typeof value));
    return texts.length > 0 ? [[node, texts.join("\n")]] : [];
  });
}
