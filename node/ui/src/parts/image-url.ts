/** The URL under which the browser can load a node's image without sending the API key. */

import { useEffect, useMemo, useState } from "preact/hooks";
import { apiKey } from "../access";
import { clusterNow, getPicture } from "../api";
import { movedTo } from "../nodes";

/** A signed URL must stay valid this long, so that a link still works when it is clicked. */
const MARGIN_MS = 600_000;

/** Whether a URL has no signature, or one that is about to expire. */
export function needsKey(url: string, nowMs: number): boolean {
  return Number(new URLSearchParams(url.split("?")[1]).get("expires")) * 1_000 < nowMs + MARGIN_MS;
}

/**
 * Uses the URL itself if it can, and otherwise downloads the image with the key. `src` is undefined meanwhile.
 * A newer signature for the same image does not load it again. `thumbnailSide` requests a
 * JPEG of at most that many pixels a side.
 */
export function useImageUrl(
  url: string,
  thumbnailSide?: number,
): {
  src: string | undefined;
  isLost: boolean;
  onError: () => void;
} {
  const path = withThumbnail(url.split("?")[0] ?? "", thumbnailSide);
  const first = useMemo(() => withThumbnail(url, thumbnailSide), [path]);
  const [failed, setFailed] = useState("");
  const [fetched, setFetched] = useState<{ path: string; src: string | null } | null>(null);
  const hasKey = apiKey.value !== "";
  const isExpiring = useMemo(() => needsKey(first, clusterNow()), [first]);
  // The content security policy lets only scripts load from another node.
  const node = movedTo.value;
  const fetches = path !== "" && (node !== "" || (hasKey && (isExpiring || failed === path)));
  useEffect(() => {
    if (!fetches) return;
    let isCurrent = true;
    let src: string | null = null;
    void getPicture(path)
      .catch(() => null)
      .then((blob) => {
        if (!isCurrent) return;
        src = blob && URL.createObjectURL(blob);
        setFetched({ path, src });
      });
    return () => {
      isCurrent = false;
      if (src) URL.revokeObjectURL(src);
      setFetched(null);
    };
  }, [path, fetches, node]);
  const onError = () => setFailed(path);
  if (!fetches) return { src: first, isLost: failed === path, onError };
  const src = fetched?.path === path ? fetched.src : undefined;
  return { src: src ?? undefined, isLost: src === null, onError };
}

function withThumbnail(url: string, side: number | undefined): string {
  // A packed file has no thumbnail.
  if (/\/outputs\/\d+$/.test(url)) return url;
  return url && side ? `${url}${url.includes("?") ? "&" : "?"}thumbnail=${side}` : url;
}
