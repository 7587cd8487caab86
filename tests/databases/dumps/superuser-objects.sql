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
-- Name: cadres; Type: TABLE; Schema: public; Owner: -
--

CREATE TABLE public.cadres (
    ruche integer
);


--
-- Data for Name: cadres; Type: TABLE DATA; Schema: public; Owner: -
--

COPY public.cadres (ruche) FROM stdin;
7
\.


--
-- Name: ruches ruches_pk; Type: CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.ruches
    ADD CONSTRAINT ruches_pk PRIMARY KEY (id);


--
-- Name: cadres cadres_fk; Type: FK CONSTRAINT; Schema: public; Owner: -
--

ALTER TABLE ONLY public.cadres
    ADD CONSTRAINT cadres_fk FOREIGN KEY (ruche) REFERENCES public.ruches(id);


CREATE FUNCTION public.ev() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
CREATE EVENT TRIGGER ev ON sql_drop EXECUTE FUNCTION public.ev();
CREATE FUNCTION public.lg(text) RETURNS integer LANGUAGE internal IMMUTABLE AS 'textlen';
ALTER FUNCTION public.lg(text) OWNER TO postgres;
CREATE TABLE public.dep (v text, CHECK (public.lg(v) < 9));
ALTER TABLE public.dep OWNER TO postgres;
COPY public.dep (v) FROM stdin;
été
\.
ALTER TABLE ONLY public.dep ADD CONSTRAINT dep_pk PRIMARY KEY (v);
--
-- PostgreSQL database dump complete
--

