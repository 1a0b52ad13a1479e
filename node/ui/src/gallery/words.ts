/** The words of a search, without quotation marks, as the API's parameter `words` splits them. Pure. */

export function wordsOf(search: string): string[] {
  return [...new Set(search.toLowerCase().split(/[\s,，"“”]+/))].filter(Boolean);
}

export function hasWords(text: string, words: string[]): boolean {
  const lowercase = text.toLowerCase();
  return words.every((word) => lowercase.includes(word));
}
