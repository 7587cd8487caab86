-- checks.lua : quand haproxy1 n'attend pas « fall » contrôles ratés. Cette patience est pour le nœud
-- qui se tait, peut-être seulement surchargé. Généré depuis config/haproxy/checks.lua.j2.

-- Sans équivoque : Patroni répond non, ou le noyau du nœud refuse la connexion ou n'y répond pas.
local certain = { L7STS = true, L4CON = true, L4TOUT = true }

core.event_sub({ "SERVER_CHECK" }, function(_, event)
    local server, health = event.reference, event.check.health
    -- Un seul contrôle raté ne change rien ; à zéro, HAProxy le déclare perdu lui-même.
    if event.check.result ~= "FAILED" or health.cur == 0 or health.cur > health.fall - 2 then
        return
    end
    -- SILENT_MACHINE_SECONDS : la machine du primaire n'est peut-être que suspendue.
    if event.proxy_name == "check_rw" and event.check.reason.short == "L4TOUT" then
        return
    end
    if certain[event.check.reason.short] then
        server:check_force_down()
    -- Un réplica muet garde ses sessions, et n'en reçoit plus.
    elseif event.proxy_name == "check_ro" and server:get_stats().status:find("^UP") then
        server:check_force_nolb()
    end
end)

-- Un nouveau primaire : l'ancien perd ses sessions, et lui-même celles qu'il avait en lecture seule.
core.event_sub({ "SERVER_UP" }, function(_, event)
    if event.proxy_name == "check_rw" then
        for name, server in pairs(core.backends.check_rw.servers) do
            if name ~= event.name then
                server:check_force_down()
            end
        end
        core.backends.check_ro.servers[event.name]:check_force_down()
    end
end)
