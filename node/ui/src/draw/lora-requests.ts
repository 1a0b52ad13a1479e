/** The requests that upload a LoRA. The browser streams the file from its disk. */

import { authorization, noticeStatus } from "../access";
import { ApiError, call, codeOf, messageOf, underPrefix } from "../api";
import { atNode } from "../nodes";
import type { Detail } from "../wire";

const BYTES = { "content-type": "application/octet-stream" };
/** The node reads no more of a header. */
const HEAD_BYTES_MAX = 16 << 20;
/** What is sent of a file without a header, for the node to name its format. */
const SAMPLE_BYTES = 64 << 10;
const CHECK_MS_MAX = 300_000;

export interface Target {
  name: string;
  replace: boolean;
}

/** Has the node check the name and the file's header, so that a refusal costs no upload. */
export async function checkLora(file: Blob, { name, replace }: Target): Promise<void> {
  const start = new DataView(await file.slice(0, 8).arrayBuffer());
  const end = start.byteLength === 8 ? 8 + Number(start.getBigUint64(0, true)) : Infinity;
  const length = end <= file.size ? Math.min(end, HEAD_BYTES_MAX) : SAMPLE_BYTES;
  const query = new URLSearchParams({ name, replace: `${replace}`, bytes: `${file.size}` });
  const options = {
    method: "POST",
    headers: BYTES,
    body: await file.slice(0, length).arrayBuffer(),
  };
  await call(`/api/v1/loras/check?${query}`, options, CHECK_MS_MAX);
}

/** Uploads and registers a file. Only `XMLHttpRequest` reports the progress of an upload. */
export function sendLora(
  file: Blob,
  { name, replace }: Target,
  signal: AbortSignal,
  progress: (sent: number) => void,
): Promise<void> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const request = new XMLHttpRequest();
    const query = new URLSearchParams({ name, replace: `${replace}` });
    request.open("POST", atNode(underPrefix(`/api/v1/loras/upload?${query}`)));
    for (const header of Object.entries({ ...authorization(), ...BYTES })) {
      request.setRequestHeader(...header);
    }
    request.responseType = "json";
    request.upload.onprogress = (event) => progress(event.loaded);
    request.onloadend = () => {
      noticeStatus(request.status);
      if (request.status === 200 && request.response) resolve();
      else reject(errorOf(request));
    };
    signal.addEventListener("abort", () => request.abort());
    request.send(file);
  });
}

function errorOf({ status, response: body }: XMLHttpRequest): ApiError {
  const details: Detail[] = body?.error?.details ?? [];
  const refusal = body ? "refused" : "unreachable";
  return new ApiError(refusal, messageOf(body, status), status, null, codeOf(body), details);
}
