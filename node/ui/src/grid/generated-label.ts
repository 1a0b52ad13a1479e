/** Keeps the metadata that labels images as generated, which a canvas drops. */

/** The length of a PNG's signature and header. */
const HEAD_BYTES = 33;

/** Copies the XMP chunk of the first labelled PNG among `sources` into `png`. */
export async function carryLabel(sources: (Blob | null | undefined)[], png: Blob): Promise<Blob> {
  for (const source of sources) {
    const chunk = source && labelChunk(await source.arrayBuffer());
    if (chunk)
      return new Blob([png.slice(0, HEAD_BYTES), chunk, png.slice(HEAD_BYTES)], { type: png.type });
  }
  return png;
}

function labelChunk(png: ArrayBuffer): ArrayBuffer | undefined {
  const text = (start: number, end: number) => new TextDecoder().decode(png.slice(start, end));
  const prefix = "iTXtXML:com.adobe.xmp\0";
  for (let at = HEAD_BYTES; at + 12 <= png.byteLength;) {
    const end = at + 12 + new DataView(png).getUint32(at);
    const isXmp = text(at + 4, at + 4 + prefix.length) === prefix;
    if (isXmp && text(at, end).includes("/trainedAlgorithmicMedia<")) return png.slice(at, end);
    at = end;
  }
  return undefined;
}
