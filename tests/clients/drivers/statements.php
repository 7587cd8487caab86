<?php
// Statements by PDO. Orders: see statements.py.
putenv('APP_PASSWORD=' . rtrim(fgets(STDIN), "\n"));
$pdo = null;
while (($line = fgets(STDIN)) !== false) {
    try {
        if ($pdo === null) {
            eval($argv[2]);
        }
        $pdo->exec($line);
        echo "ok\n";
    } catch (PDOException $error) {
        $pdo = null;
        echo 'error ', strtr($error->getMessage(), "\n", ' '), "\n";
    }
}
