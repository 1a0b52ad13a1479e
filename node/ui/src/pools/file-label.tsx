/** Stands for a file that has no thumbnail. */

import { bytes } from "../format";
import { t } from "../texts";
import type { Picture } from "../wire";
import { extensionOf, isConvertible } from "./files";
import "./pools.css";

export function FileLabel({ file }: { file: Picture }) {
  return (
    <span class="file-label">
      <strong>{extensionOf(file).toUpperCase()}</strong>{" "}
      <span class="hint">{bytes(file.bytes)}</span>
    </span>
  );
}

/** Returns the text that a button shows instead of a thumbnail. Speech input needs it in the button's name. */
export function placeholderText(file: Picture, isLost = false): string {
  if (!isConvertible(file)) return `${extensionOf(file).toUpperCase()} ${bytes(file.bytes)}`;
  return isLost ? t.value.pictureGone : "";
}

/** Joins the parts of an accessible name, without the empty ones. */
export const nameOf = (...parts: string[]): string => parts.filter(Boolean).join(", ");
