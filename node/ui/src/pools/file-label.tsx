/** Stands for a file that has no thumbnail. */

import { bytes } from "../format";
import type { Picture } from "../wire";
import { extensionOf } from "./files";
import "./pools.css";

export function FileLabel({ file }: { file: Picture }) {
  return (
    <span class="file-label">
      <strong>{extensionOf(file).toUpperCase()}</strong>
      <span class="hint">{bytes(file.bytes)}</span>
    </span>
  );
}
