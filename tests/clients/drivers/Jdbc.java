import com.zaxxer.hikari.HikariDataSource;
import java.io.StringReader;
import java.io.StringWriter;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Properties;
import java.util.Timer;
import java.util.TimerTask;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import org.postgresql.PGConnection;
import org.postgresql.copy.CopyManager;

/** Ordinary work by JDBC. Orders: see work.py. */
public final class Jdbc {
    private interface Work {
        Object run(Connection connection) throws Exception;
    }

    private static Object first(Statement statement, String query) throws SQLException {
        try (ResultSet rows = statement.executeQuery(query)) {
            rows.next();
            return rows.getObject(1);
        }
    }

    /** More statements than the driver keeps; it prepares on the server from the fifth use on. */
    private static Object prepared(Connection connection) throws SQLException {
        long sum = 0;
        for (int n = 0; n < 300; n++) {
            try (var statement = connection.prepareStatement("SELECT ?::int + " + n)) {
                for (int use = 0; use < 6; use++) {
                    statement.setInt(1, 1);
                    try (ResultSet rows = statement.executeQuery()) {
                        rows.next();
                        sum += rows.getInt(1);
                    }
                }
            }
        }
        return sum;
    }

    private static Object transaction(Connection connection, String table) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            statement.execute("CREATE TABLE " + table + " (n int)");
            connection.setAutoCommit(false);
            statement.execute("INSERT INTO " + table + " VALUES (1)");
            Savepoint savepoint = connection.setSavepoint();
            statement.execute("INSERT INTO " + table + " VALUES (1)");
            connection.rollback(savepoint);
            connection.commit();
            return first(statement, "SELECT count(*) FROM " + table);
        }
    }

    private static Object copied(Connection connection, String table) throws Exception {
        try (Statement statement = connection.createStatement()) {
            statement.execute("CREATE TABLE " + table + " (n int)");
        }
        CopyManager copy = connection.unwrap(PGConnection.class).getCopyAPI();
        copy.copyIn("COPY " + table + " FROM STDIN", new StringReader("1\n".repeat(10_000)));
        return copy.copyOut("COPY " + table + " TO STDOUT", new StringWriter());
    }

    private static Object cancelled(Connection connection) throws SQLException {
        Timer timer = new Timer(true);
        try (Statement statement = connection.createStatement()) {
            first(statement, "SELECT 1"); // the client now has its backend
            timer.schedule(new TimerTask() {
                @Override
                public void run() {
                    try {
                        statement.cancel();
                    } catch (SQLException error) {
                        throw new IllegalStateException(error);
                    }
                }
            }, 500);
            first(statement, "SELECT pg_sleep(4)");
            return "ran on";
        }
    }

    private static Object timed(Connection connection) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            first(statement, "SELECT 1");
            statement.setQueryTimeout(1);
            first(statement, "SELECT pg_sleep(4)");
            return "ran on";
        }
    }

    private static Object asked(Connection connection, String query) throws SQLException {
        try (Statement statement = connection.createStatement()) {
            return first(statement, query);
        }
    }

    /** Often enough for the driver to stop asking for the columns. */
    private static Object doses(Connection connection, String table) throws SQLException {
        var seen = new TreeSet<String>();
        for (int use = 0; use < 8; use++) {
            try (var statement = connection.prepareStatement("SELECT dose FROM " + table);
                 ResultSet rows = statement.executeQuery()) {
                rows.next();
                seen.add(rows.getObject(1).toString());
            }
        }
        return seen;
    }

    /** Read after a column changed type; a pool replaces a connection at an error of class 08. */
    private static Object migrated(Connection connection, String table, Callable<Connection> again)
            throws Exception {
        try (Statement statement = connection.createStatement()) {
            statement.execute("CREATE TABLE " + table + " AS SELECT 5 AS dose");
            doses(connection, table);
            statement.execute("ALTER TABLE " + table + " ALTER dose TYPE real");
            return doses(connection, table);
        } catch (SQLException error) {
            if (!error.getSQLState().startsWith("08") && !connection.isClosed()) {
                throw error;
            }
            try (Connection other = again.call()) {
                return doses(other, table);
            }
        }
    }

    /** HikariCP keeps what was given at connection, and undoes what a borrower changed. */
    private static Object pooled(String url, Properties account) throws SQLException {
        var seen = new TreeSet<String>();
        try (var pool = new HikariDataSource()) {
            pool.setJdbcUrl(url + "&options=-c%20lock_timeout=7s");
            pool.setDataSourceProperties(account);
            pool.setMaximumPoolSize(2);
            for (int use = 0; use < 6; use++) {
                try (Connection connection = pool.getConnection()) {
                    seen.add(asked(connection, "SHOW lock_timeout") + " "
                        + asked(connection, "SHOW transaction_isolation"));
                    connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE);
                    seen.add(asked(connection, "SHOW transaction_isolation").toString());
                }
            }
        }
        return seen;
    }

    public static void main(String[] arguments) throws Exception {
        String[] orders = new String(System.in.readAllBytes(), "UTF-8").split("\n", 2);
        String url = orders[1].trim();
        String schema = arguments[0];
        Properties account = new Properties();
        account.setProperty("user", System.getenv("APP_USER"));
        account.setProperty("password", orders[0]);
        Map<String, Work> works = new LinkedHashMap<>();
        works.put("connected", connection -> asked(connection, "SELECT current_user"));
        works.put("prepared", Jdbc::prepared);
        works.put("transaction", connection -> transaction(connection, schema + ".work"));
        works.put("copied", connection -> copied(connection, schema + ".copied"));
        works.put("cancelled", Jdbc::cancelled);
        works.put("migrated", connection -> migrated(
            connection, schema + ".doses", () -> DriverManager.getConnection(url, account)));
        works.put("pooled", connection -> pooled(url, account));
        works.put("timed", Jdbc::timed);
        works.put("placed", connection -> asked(
            connection, "SELECT current_schema() = '" + schema + "'"));
        works.put("bounded", connection -> asked(connection, "SELECT pg_sleep(3)"));
        Map<String, String> more = Map.of(
            "placed", "&currentSchema=" + schema,
            "bounded", "&options=-c%20statement_timeout=300");
        for (var work : works.entrySet()) {
            Object got;
            String target = url + more.getOrDefault(work.getKey(), "");
            try (Connection connection = DriverManager.getConnection(target, account)) {
                got = work.getValue().run(connection);
            } catch (SQLException error) {
                got = error.getSQLState();
            }
            System.out.printf("{\"work\": \"%s\", \"got\": \"%s\"}%n", work.getKey(), got);
        }
    }
}
