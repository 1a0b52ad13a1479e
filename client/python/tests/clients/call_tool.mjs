// Calls generate_image with MCP's TypeScript client: call_tool.mjs MAJOR URL ARGUMENTS [progress]

const [major, url, input, wantsProgress] = process.argv.slice(2);
const { Client, StreamableHTTPClientTransport } =
  major === "1"
    ? {
        ...(await import("@modelcontextprotocol/sdk/client/index.js")),
        ...(await import("@modelcontextprotocol/sdk/client/streamableHttp.js")),
      }
    : await import("@modelcontextprotocol/client");

const headers = { Authorization: `Bearer ${process.env.ATELIER_API_KEY}` };
const transport = new StreamableHTTPClientTransport(new URL(url), { requestInit: { headers } });
const client = new Client({ name: "test", version: "1" }, { versionNegotiation: { mode: "auto" } });
await client.connect(transport);
await client.listTools();

const progress = [];
const onprogress = wantsProgress && ((it) => progress.push([it.progress, it.message]));
const call = { name: "generate_image", arguments: JSON.parse(input) };
const options = { onprogress, timeout: 300_000 };
const result = await client.callTool(call, ...(major === "1" ? [undefined, options] : [options]));
console.log(JSON.stringify({ ...result, progress, version: transport.protocolVersion }));
await client.close();
