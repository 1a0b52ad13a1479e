/**
 * Server-sent events with an API key, which `EventSource` cannot send.
 *
 * A job's signed `events_url` would need a connection for each job, and a browser opens only six to a host.
 */

import { authorization, noticeStatus } from "./access";

/** Has the part of `EventSource`'s interface that the page uses. It does not reconnect. */
export class KeyedEvents extends EventTarget {
  readyState = 0;
  onopen: (() => void) | null = null;
  onerror: (() => void) | null = null;
  private readonly abort = new AbortController();

  constructor(url: string) {
    super();
    const ended = () => {
      if (this.abort.signal.aborted) return;
      this.readyState = 2;
      this.onerror?.();
    };
    this.read(url).then(ended, ended);
  }

  close(): void {
    this.abort.abort();
  }

  private async read(url: string): Promise<void> {
    const response = await fetch(url, { headers: authorization(), signal: this.abort.signal });
    noticeStatus(response.status);
    if (!response.ok || !response.body) return;
    this.readyState = 1;
    this.onopen?.();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const events = (rest + chunk.value).split("\n\n");
      rest = events.pop() ?? "";
      for (const event of events) this.dispatch(event.split("\n"));
    }
  }

  private dispatch(lines: string[]): void {
    const field = (name: string) =>
      lines
        .filter((line) => line.startsWith(`${name}:`))
        .map((line) => line.slice(name.length + 1).trimStart())
        .join("\n");
    const name = field("event");
    if (name)
      this.dispatchEvent(new MessageEvent(name, { data: field("data"), lastEventId: field("id") }));
  }
}
