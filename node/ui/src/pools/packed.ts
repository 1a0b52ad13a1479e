/** A large result is packed: the job lists the parts of a tar file, and its manifest the files. */

import { type Signal, signal } from "@preact/signals";
import { call, underPrefix } from "../api";
import type { Job, Picture } from "../wire";
import { elementOf } from "./files";

export const RETRY_MS = 10_000;

export interface Manifest {
  outputs: Record<string, unknown>;
  packed?: Pick<Picture, "bytes" | "digest" | "media_type">[];
}

/** By job id. A list is empty until its manifest has been read, and null if nothing is packed. */
const lists = new Map<string, Signal<Picture[] | null>>();

/** Returns a job's files. If they may be packed, it reads the manifest and then updates its caller. */
export function filesOf(job: Job): Picture[] {
  const [first] = job.images;
  if (!job.workflow || !first || elementOf(first)) return job.images;
  return (lists.get(job.id) ?? readList(job.id)).value ?? job.images;
}

function readList(id: string): Signal<Picture[] | null> {
  const list = signal<Picture[] | null>([]);
  lists.set(id, list);

  const path = `/api/v1/jobs/${encodeURIComponent(id)}/outputs`;
  const show = ({ packed }: Manifest) => {
    const files = packed?.map((file, index) => {
      return { ...file, seed: "0", url: underPrefix(`${path}/${index}`), artifact_url: "" };
    });
    list.value = files ?? null;
  };
  // Callers that still show the job will ask again.
  const forget = () => {
    lists.delete(id);
    list.value = [];
  };
  call<Manifest>(path).then(show, () => setTimeout(forget, RETRY_MS));
  return list;
}
