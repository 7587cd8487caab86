// Statements by node-postgres. Orders: see statements.py.
const lines = require("readline").createInterface({ input: process.stdin })[Symbol.asyncIterator]();
const connect = new Function("require", `${process.argv[3]}\nreturn connect;`)(require);

(async () => {
  process.env.APP_PASSWORD = (await lines.next()).value;
  let client;
  for await (const line of lines) {
    try {
      client ??= await connect();
      await client.query(line);
      console.log("ok");
    } catch (error) {
      client?.end().catch(() => {});
      client = undefined;
      console.log("error", error.message);
    }
  }
  process.exit();
})();
