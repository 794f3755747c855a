const CUT_MARK = "… [cut]";

/** Cuts a text to this many bytes of UTF-8. If it was longer, it then ends with a mark. */
export function cut(text: string, bytesMax: number): string {
  if (Buffer.byteLength(text) <= bytesMax) return text;
  const { read } = new TextEncoder().encodeInto(text, new Uint8Array(bytesMax - Buffer.byteLength(CUT_MARK)));
  return text.slice(0, read) + CUT_MARK;
}
