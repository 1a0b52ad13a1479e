/** Loads an image at full size and measures it. A video or a sound gets a player. */

import { useState } from "preact/hooks";
import type { Tile } from "../draw/gallery-state";
import { useImageUrl } from "../parts/image-url";
import { FileLabel } from "../pools/file-label";
import { captionOf, elementOf } from "../pools/files";
import { t } from "../texts";
import type { Size } from "./parameter-rows";

/** `size` is undefined until `element` has been rendered and has loaded. */
export function useFullImage({ job, picture }: Tile) {
  const kind = elementOf(picture);
  const { src, isLost, onError } = useImageUrl(kind ? picture.url : "");
  const [loaded, setLoaded] = useState<Size & { digest: string }>();
  const measure = ({ naturalWidth: width, naturalHeight: height }: HTMLImageElement) =>
    setLoaded({ digest: picture.digest, width, height });
  let element = <FileLabel file={picture} />;
  if (kind === "img" && isLost) {
    element = <span class="empty">{t.value.pictureGone}</span>;
  } else if (kind === "img") {
    element = (
      <img
        src={src}
        alt={captionOf(job)}
        onError={onError}
        onLoad={(event) => measure(event.currentTarget)}
      />
    );
  } else if (kind) {
    const Player = kind;
    element = <Player key={picture.digest} src={src} controls aria-label={captionOf(job)} />;
  }
  return { element, src, size: loaded?.digest === picture.digest ? loaded : undefined };
}
