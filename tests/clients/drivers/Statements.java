import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Properties;

/** Statements by JDBC. Orders: see statements.py. */
public final class Statements {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        String url = arguments[1].substring(arguments[1].indexOf("jdbc:")).trim();
        Properties account = new Properties();
        account.setProperty("password", input.readLine());
        Connection connection = null;
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                if (connection == null || connection.isClosed()) {
                    connection = DriverManager.getConnection(url, account);
                }
                try (Statement statement = connection.createStatement()) {
                    statement.execute(line);
                }
                System.out.println("ok");
            } catch (SQLException error) {
                System.out.println("error " + error.getMessage().replace('\n', ' '));
            }
        }
    }
}
