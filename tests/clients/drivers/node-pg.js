// Ordinary work by node-postgres. Orders: see work.py.
const { readFileSync } = require("fs");
const { Pool } = require("pg");

const [schema] = process.argv.slice(2);
const input = readFileSync(0, "utf8");
process.env.APP_PASSWORD = input.slice(0, input.indexOf("\n"));
// The example of `db.show`, which defines connect(); options are node-postgres's.
const connect = new Function("require", `${input.slice(input.indexOf("\n") + 1)}\nreturn connect;`)(require);

async function session(work, options) {
  const client = await connect(options);
  client.on("error", () => {});
  try {
    return await work(client);
  } finally {
    await client.end();
  }
}

const works = {
  connected: (client) => client.query("SELECT current_user").then((found) => found.rows[0].current_user),
  async prepared(client) {
    let sum = 0;
    for (let n = 0; n < 300; n++) {
      const query = { name: `plus${n % 150}`, text: `SELECT $1::int + ${n % 150} AS n`, values: [1] };
      sum += (await client.query(query)).rows[0].n;
    }
    return sum;
  },
  async transaction(client) {
    await client.query(`CREATE TABLE ${schema}.work (n int)`);
    const insert = `INSERT INTO ${schema}.work VALUES (1)`;
    for (const statement of ["BEGIN", insert, "SAVEPOINT s", insert, "ROLLBACK TO s", "COMMIT"]) {
      await client.query(statement);
    }
    return (await client.query(`SELECT count(*) FROM ${schema}.work`)).rows[0].count;
  },
  async notified(client) {
    const heard = new Promise((resolve) => {
      client.on("notification", (said) => resolve(said.payload));
      setTimeout(() => resolve("nothing"), 2000);
    });
    await client.query(`LISTEN ${schema}`);
    await session((other) => other.query(`NOTIFY ${schema}, 'heard'`));
    return heard;
  },
  bounded: (client) => client.query("SELECT pg_sleep(3)").then(() => "ran on"),
  // Each connection of the pool keeps what was given at connection, from one borrower to the next.
  async pooled({ host, port, database, user, password, ssl }) {
    const pool = new Pool({ host, port, database, user, password, ssl, max: 2, options: "-c lock_timeout=7s" });
    try {
      const answers = await Promise.all(Array.from({ length: 6 }, () => pool.query("SHOW lock_timeout")));
      return answers.map((found) => found.rows[0].lock_timeout);
    } finally {
      await pool.end();
    }
  },
};
const options = { bounded: { statement_timeout: 300 } };

(async () => {
  for (const [name, work] of Object.entries(works)) {
    const got = await session(work, options[name]).catch((error) => error.code ?? error.message);
    console.log(JSON.stringify({ work: name, got: String(got) }));
  }
})();
