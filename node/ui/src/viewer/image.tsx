/** Loads an image at full size and measures it. */

import { useState } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
import { useImageUrl } from "../parts/image-url";
import { t } from "../texts";
import type { Size } from "./parameter-rows";

/** `size` is undefined until `element` has been rendered and has loaded. */
export function useFullImage({ job, picture }: Tile) {
  const { src, isLost, onError } = useImageUrl(picture.url);
  const [loaded, setLoaded] = useState<Size & { digest: string }>();
  const measure = ({ naturalWidth: width, naturalHeight: height }: HTMLImageElement) =>
    setLoaded({ digest: picture.digest, width, height });
  const element = isLost ? (
    <span class="empty">{t.value.pictureGone}</span>
  ) : (
    <img
      src={src}
      alt={job.prompt}
      onError={onError}
      onLoad={(event) => measure(event.currentTarget)}
    />
  );
  return { element, src, size: loaded?.digest === picture.digest ? loaded : undefined };
}
