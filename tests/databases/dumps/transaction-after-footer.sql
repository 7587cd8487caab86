--
-- PostgreSQL database dump
--

-- Dumped from database version 16.4
-- Dumped by pg_dump version 16.4

SET statement_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;

--
-- Name: ruches; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.ruches (
    id integer NOT NULL
);


--
-- PostgreSQL database dump complete
--

BEGIN;
INSERT INTO public.ruches (id) VALUES (1);
COMMIT;
