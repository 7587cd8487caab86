-- cancel.lua : annulation d'une requête par 20023, pour haproxy1.
-- Rien dans la demande ne dit quel réplica a la session : tous les PostgreSQL la reçoivent, et ceux qui
-- ne l'ont pas l'ignorent. Généré depuis config/haproxy/cancel.lua.j2.

core.register_service("cancel", "tcp", function(client)
    -- La demande commence par sa longueur, que haproxy.cfg a vérifiée.
    local length = client:receive(4)
    local request = length .. client:receive(string.unpack(">I4", length) - 4)
    -- Ce que send-proxy écrirait : PostgreSQL voit l'adresse du client.
    local from = string.format("PROXY TCP4 %s %s %d %d\r\n",
        client.sf:src(), client.sf:dst(), client.f:src_port(), client.f:dst_port())
    local sockets = {}
    for index, name in ipairs({ "pg1", "pg2", "pg3" }) do
        sockets[index] = core.tcp()
        -- Un PostgreSQL perdu ne fait pas attendre davantage (secondes).
        sockets[index]:settimeout(2)
        sockets[index]:connect("unix@/run/haproxy/" .. name .. ".sock")
        sockets[index]:send(from .. request)
    end
    -- Chacun répond en fermant ; le client n'est libéré qu'ensuite, comme par PostgreSQL lui-même.
    for _, socket in ipairs(sockets) do
        socket:receive("*a")
        socket:close()
    end
end)
